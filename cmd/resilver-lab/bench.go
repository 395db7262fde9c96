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

// benchFlags holds the flags of the bench command that do not map directly to a field of bench.Options.
type benchFlags struct {
	engines      []string
	onlyPart     string
	dataSize     string
	smallSize    string
	poolSize     string
	outputFormat string
	markdownPath string
	resultFiles  []string
	strict       bool
}

const benchPartsHelp = "run only one part: " +
	bench.PartCopy + " (full rebuilds and idle sidecars), " +
	bench.PartScale + " (rebuilds of two sizes), " +
	bench.PartWarmUp + " (buffer pool warm-up), " +
	bench.PartRepair + " (row repair), " +
	bench.PartRejoin + " (former primaries), " +
	bench.PartScan + " (checksums), " +
	bench.PartTables + " (many small tables), " +
	bench.PartSwitch + " (switchover and failover), " +
	bench.PartCommit + " (semi-sync), " +
	bench.PartBackup + " (backup and restore), " +
	bench.PartTransfer + " (S3 uploads and downloads) or " +
	bench.PartArchive + " (the binary log archive)"

func benchCmd() *cobra.Command {
	opts := bench.Options{Out: os.Stderr}
	var f benchFlags
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark rebuilds, row repair, rejoin, scans, switchover, failover, semi-sync, backups and the binary log archive",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.applyTo(&opts); err != nil {
				return usageError{err}
			}
			results, err := f.collectResults(cmd, opts)
			if err != nil {
				return err
			}
			return f.report(cmd, results)
		},
	}

	flags := cmd.Flags()
	flags.StringSliceVar(&f.engines, "engine", lab.Engines(), "database engines to benchmark, in order")
	addSeriesFlag(cmd, &opts.Server)
	flags.StringVar(&f.onlyPart, "only", "", benchPartsHelp)
	flags.StringVar(&f.dataSize, "data", "1GiB", "size of the data on each server")
	flags.StringVar(&f.smallSize, "small", "200MiB", "data size of the smaller cluster, for comparison with --data")
	flags.StringVar(&f.poolSize, "pool", "1GiB", "buffer pool size of each server")
	flags.IntVar(&opts.Tables, "tables", 10_000, "number of small tables; a tenth as many are measured for comparison")
	flags.IntVar(&opts.Transactions, "transactions", 60_000, "number of archived transactions to replay")
	flags.IntVar(&opts.Rounds, "rounds", 3, "number of rounds for each measurement")
	flags.IntVar(&opts.Rate, "rate", 500, "rows written per second in measurements under load")
	flags.DurationVar(&opts.Soak, "soak", 10*time.Second, "warm-up time before each measurement under load")
	flags.DurationVar(&opts.Idle, "idle", time.Minute, "how long to measure idle sidecars")
	flags.StringVarP(&f.outputFormat, "output", "o", "text", "output format: text or json")
	flags.StringVar(&f.markdownPath, "markdown", "", "write the performance page to this file")
	flags.StringArrayVar(&f.resultFiles, "from", nil, "read results from this JSON file instead of running benchmarks")
	flags.BoolVar(&f.strict, "strict", false, "fail if a goal is not met")
	addBinaryFlag(cmd, &opts.Binary)
	return cmd
}

// applyTo validates the flags, and stores the parsed sizes and the command line in opts.
func (f *benchFlags) applyTo(opts *bench.Options) error {
	if f.outputFormat != "text" && f.outputFormat != "json" {
		return fmt.Errorf("invalid --output %q: use text or json", f.outputFormat)
	}
	if f.onlyPart != "" && !slices.Contains(bench.PartNames(), f.onlyPart) {
		return fmt.Errorf("invalid --only %q: use one of %s", f.onlyPart, strings.Join(bench.PartNames(), ", "))
	}

	sizes := []struct {
		text     string
		targetMB *int
	}{
		{f.dataSize, &opts.DataMB},
		{f.smallSize, &opts.SmallMB},
		{f.poolSize, &opts.PoolMB},
	}
	for _, size := range sizes {
		bytes, err := config.ParseSize(size.text)
		if err != nil {
			return fmt.Errorf("size %q: %w", size.text, err)
		}
		*size.targetMB = int(bytes / 1e6)
	}

	opts.Command = commandLine()
	return nil
}

// collectResults reads the result files of --from. Without that flag, it runs the selected parts on each engine.
func (f *benchFlags) collectResults(cmd *cobra.Command, opts bench.Options) ([]*bench.Result, error) {
	if len(f.resultFiles) > 0 {
		return readBenchResults(f.resultFiles)
	}

	parts := bench.PartNames()
	if f.onlyPart != "" {
		parts = []string{f.onlyPart}
	}

	var results []*bench.Result
	for _, part := range parts {
		for _, engine := range f.engines {
			opts.Engine = engine
			result, err := bench.Run(cmd.Context(), part, opts)
			if err != nil {
				return nil, fmt.Errorf("benchmark %s on %s: %w", part, engine, err)
			}
			results = append(results, result)
		}
	}
	return results, nil
}

func readBenchResults(paths []string) ([]*bench.Result, error) {
	var all []*bench.Result
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("read a result: %w", err)
		}
		results, err := bench.ParseResults(text)
		if err != nil {
			return nil, fmt.Errorf("read a result: %s: %w", path, err)
		}
		all = append(all, results...)
	}
	return all, nil
}

// report prints the results, and writes the page for --markdown. With --strict, it fails if a goal is not met.
func (f *benchFlags) report(cmd *cobra.Command, results []*bench.Result) error {
	if f.outputFormat == "json" {
		text, err := json.MarshalIndent(results, "", "  ")
		if err != nil {
			return fmt.Errorf("print the results: %w", err)
		}
		cmd.Println(string(text))
	} else {
		for _, result := range results {
			cmd.Println(result.Text())
		}
	}

	if f.markdownPath != "" {
		page, err := bench.RenderPage(results)
		if err != nil {
			return err
		}
		if err := renameio.WriteFile(f.markdownPath, page, 0o644); err != nil {
			return fmt.Errorf("write the page: %w", err)
		}
	}

	for _, result := range results {
		if f.strict && len(result.Verdicts) > 0 && !result.AllGoalsMet() {
			return errors.New("a goal was not met")
		}
	}
	return nil
}
