package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"resilver/cmd/resilver-lab/bench"
	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
)

// benchFlags are the flags that want to be read first.
type benchFlags struct {
	engines  []string
	only     string
	data     string
	small    string
	pool     string
	output   string
	markdown string
	from     []string
	strict   bool
}

func benchCmd() *cobra.Command {
	o := bench.Options{Out: os.Stderr}
	var f benchFlags
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark rebuilds, row repair, rejoin, scans, switchover, failover and semi-sync",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.applyTo(&o); err != nil {
				return usageError{err}
			}
			results, err := f.collectResults(cmd, o)
			if err != nil {
				return err
			}
			return f.report(cmd, results)
		},
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&f.engines, "engine", lab.Engines(), "database engines to benchmark, in order")
	addSeriesFlag(cmd, &o.Server)
	flags.StringVar(&f.only, "only", "", "run only one part: "+bench.OfCopies+" (full rebuilds and idle sidecars), "+bench.OfScale+" (rebuilds of two sizes), "+bench.OfWarmUp+" (buffer pool warm-up), "+bench.OfRepair+" (row repair), "+bench.OfRejoin+" (former primaries), "+bench.OfScan+" (checksums), "+bench.OfTables+" (many small tables), "+bench.OfSwitch+" (switchover and failover) or "+bench.OfCommit+" (semi-sync)")
	flags.StringVar(&f.data, "data", "1GiB", "size of the data on each server")
	flags.StringVar(&f.small, "small", "200MiB", "data size of the smaller cluster, for comparison with --data")
	flags.StringVar(&f.pool, "pool", "1GiB", "buffer pool size of each server")
	flags.IntVar(&o.Tables, "tables", 10_000, "number of small tables; a tenth as many are measured for comparison")
	flags.IntVar(&o.Rounds, "rounds", 3, "number of rounds for each measurement")
	flags.IntVar(&o.Rate, "rate", 500, "rows written per second in measurements under load")
	flags.DurationVar(&o.Soak, "soak", 10*time.Second, "warm-up time before each measurement under load")
	flags.DurationVar(&o.Idle, "idle", time.Minute, "how long to measure idle sidecars")
	flags.StringVarP(&f.output, "output", "o", "text", "output format: text or json")
	flags.StringVar(&f.markdown, "markdown", "", "write the performance page to this file")
	flags.StringArrayVar(&f.from, "from", nil, "read results from this JSON file instead of running benchmarks")
	flags.BoolVar(&f.strict, "strict", false, "fail if a goal is not met")
	addBinaryFlag(cmd, &o.Binary)
	return cmd
}

// applyTo checks the flags.
func (f *benchFlags) applyTo(o *bench.Options) error {
	if f.output != "text" && f.output != "json" {
		return fmt.Errorf("invalid --output %q: use text or json", f.output)
	}
	if f.only != "" && !slices.Contains(bench.Parts(), f.only) {
		return fmt.Errorf("invalid --only %q: use one of %s", f.only, strings.Join(bench.Parts(), ", "))
	}
	for _, size := range []struct {
		text string
		mb   *int
	}{{f.data, &o.DataMB}, {f.small, &o.SmallMB}, {f.pool, &o.PoolMB}} {
		n, err := config.ParseSize(size.text)
		if err != nil {
			return fmt.Errorf("size %q: %w", size.text, err)
		}
		*size.mb = int(n / 1e6)
	}
	o.Command = strings.Join(append([]string{"resilver-lab"}, os.Args[1:]...), " ")
	return nil
}

// collectResults are of runs now, or of those that files tell of.
func (f *benchFlags) collectResults(cmd *cobra.Command, o bench.Options) ([]*bench.Result, error) {
	var all []*bench.Result
	for _, file := range f.from {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("read a result: %w", err)
		}
		some, err := bench.Read(text)
		if err != nil {
			return nil, fmt.Errorf("read a result: %s: %w", file, err)
		}
		all = append(all, some...)
	}
	if len(f.from) > 0 {
		return all, nil
	}
	parts := bench.Parts()
	if f.only != "" {
		parts = []string{f.only}
	}
	for _, part := range parts {
		for _, o.Engine = range f.engines {
			result, err := bench.Run(cmd.Context(), part, o)
			if err != nil {
				return nil, fmt.Errorf("benchmark %s on %s: %w", part, o.Engine, err)
			}
			all = append(all, result)
		}
	}
	return all, nil
}

func (f *benchFlags) report(cmd *cobra.Command, results []*bench.Result) error {
	if f.output == "json" {
		text, err := json.MarshalIndent(results, "", "  ")
		if err != nil {
			return fmt.Errorf("print the results: %w", err)
		}
		cmd.Println(string(text))
	} else {
		for _, r := range results {
			cmd.Println(r.Text())
		}
	}
	if f.markdown != "" {
		page, err := bench.Document(results)
		if err != nil {
			return err
		}
		if err := renameio.WriteFile(f.markdown, page, 0o644); err != nil {
			return fmt.Errorf("write the page: %w", err)
		}
	}
	for _, r := range results {
		if f.strict && len(r.Verdicts) > 0 && !r.Met() {
			return errors.New("a goal was not met")
		}
	}
	return nil
}
