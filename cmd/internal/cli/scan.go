package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

func (a *app) scanCommand() *cobra.Command {
	var req admin.ScanRequest
	var status, stop bool
	c := &cobra.Command{
		Use: "scan [SCHEMA.TABLE]...", GroupID: "act",
		Short: "compare this replica's rows with the primary's now, and repair those that only this one has otherwise",
		Long: "Compares tables of this replica with the primary's, all of them where none is named, and shows the progress. Each\n" +
			"sidecar does so by itself, slowly (scan.every). Rows that this replica alone lacks, or has with other values, are\n" +
			"given the primary's, unless policy.mode is observe; what they were is kept in a file. Rows that only this replica\n" +
			"has stay, but for --remove-surplus. What differs on several replicas is only reported.\n\n" +
			"The command ends with code 1 where rows differ in the end, or a table was not compared. Ctrl-C ends the command, and\n" +
			"--stop the comparison.",
		Example: "  resilver scan shop.orders\n  resilver scan --status",
		RunE: func(c *cobra.Command, args []string) error {
			if status {
				return show(a, c, "scan", func(is watchdog.Scan) { scanText(a.Stdout, is) })
			}
			if stop {
				done := "what was asked for is ended; the sidecar goes on by itself, slowly, where scan.every is set"
				return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error {
					_, err := daemon.BeginScan(ctx, admin.ScanRequest{Stop: true})
					return err
				})
			}
			for _, arg := range args {
				schema, name, whole := strings.Cut(arg, ".")
				if !whole || schema == "" || name == "" {
					return &usageError{fmt.Errorf("%q: name a table as SCHEMA.TABLE", arg)}
				}
				req.Tables = append(req.Tables, watchdog.TableName{Schema: schema, Table: name})
			}
			return a.scan(c, req)
		},
	}
	c.Flags().BoolVar(&req.RemoveSurplus, "remove-surplus", false, "remove rows that only this replica has; they are kept in a file")
	c.Flags().BoolVar(&status, "status", false, "begin nothing; show when the tables were last compared, and what differs")
	c.Flags().BoolVar(&stop, "stop", false, "end what was asked for")
	c.MarkFlagsMutuallyExclusive("remove-surplus", "status", "stop")
	return c
}

// scan begins a comparison and shows it until its end.
func (a *app) scan(c *cobra.Command, req admin.ScanRequest) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), planAnswer)
	defer cancel()
	is, err := daemon.BeginScan(ctx, req)
	if err != nil {
		return a.refused(c.Name(), err)
	}
	width, said := terminalWidth(a.Stdout), ""
	for is.Asked > 0 {
		if text := scanning(is); !a.json() && quote.News(&said, text) {
			if width > 0 {
				redraw(a.Stdout, text[:min(len(text), width-1)])
			} else if is.Waits != "" {
				a.printf("%s\n", text)
			}
		}
		if err := retry.Wait(c.Context(), scanPace); err != nil {
			return errors.New("stopped showing it; the comparison goes on: `resilver scan --status` shows it, `resilver scan --stop` ends it")
		}
		if is, err = daemon.Scan(c.Context()); err != nil {
			return err
		}
	}
	if width > 0 && !a.json() {
		redraw(a.Stdout, "")
	}
	if a.json() {
		err = a.printJSON(is)
	} else {
		scanText(a.Stdout, is)
	}
	if err == nil && len(is.Differ)+len(is.Failed) > 0 {
		err = reported{errors.New("rows differ from the primary's, or were not compared")}
	}
	return err
}

const scanPace = 50 * time.Millisecond

// scanning is a comparison under way in one line.
func scanning(is watchdog.Scan) string {
	if is.Waits != "" {
		return "waits: " + is.Waits
	}
	return fmt.Sprintf("%s  %d tables left  %s", copyText(state.Progress{Bytes: is.Done, BytesTotal: is.Bytes}), is.Asked, is.Table)
}

func scanText(w io.Writer, is watchdog.Scan) {
	switch {
	case is.Off != "":
		say(w, "no rows are compared here: %s\n", is.Off)
		return
	case is.Tables == 0:
		say(w, "nothing was compared yet\n")
	case is.Proven.IsZero():
		say(w, "%d tables, not all of them compared yet: %s\n", is.Tables, is.Oldest)
	default:
		say(w, "%d tables, all compared since %s; the oldest: %s\n", is.Tables, stampText(is.Proven), is.Oldest)
	}
	if is.Todo > 0 {
		say(w, "now: %s of about %s, %s\n", size.Text(is.Done), size.Text(is.Bytes), is.Table)
	}
	if is.Waits != "" {
		say(w, "waits: %s\n", is.Waits)
	}
	for _, t := range is.Repaired {
		say(w, "repaired: %s%s\n", t.String(), inFile(t.File))
	}
	for _, t := range is.Differ {
		say(w, "DIFFERS: %s: %s%s\n", t.String(), withCure(cmp.Or(t.Why, "it is being looked at"), t.Cure), inFile(t.File))
	}
	for _, o := range is.Failed {
		say(w, "NOT COMPARED: %s: %s; it is tried again within the hour\n", o.Table, o.Reason)
	}
	for _, o := range is.LeftOut {
		say(w, "left out: %s: %s\n", o.Table, o.Reason)
	}
}

func inFile(path string) string {
	if path == "" {
		return ""
	}
	return "; the rows are in " + path
}
