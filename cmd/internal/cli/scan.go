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
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

func (a *app) scanCommand() *cobra.Command {
	var req admin.ScanRequest
	var status, stop bool
	c := &cobra.Command{
		Use: "scan [SCHEMA.TABLE]...", GroupID: "act",
		Short:   "Compare this replica's rows with the primary's by checksum, and repair differences",
		Long:    scanHelp,
		Example: "  resilver scan shop.orders\n  resilver scan --status",
		RunE: func(c *cobra.Command, args []string) error {
			if status {
				return fetchAndPrint(a, c, "scan", func(is model.ScanStatus) { printScanStatus(a.Stdout, is) })
			}
			if stop {
				done := "the manual scan is stopped; the background scan continues if scan.every is set"
				return a.requestChange(c, &done, func(daemon *admin.Client, ctx context.Context) error {
					_, err := daemon.BeginScan(ctx, admin.ScanRequest{Stop: true})
					return err
				})
			}
			for _, arg := range args {
				schema, name, whole := strings.Cut(arg, ".")
				if !whole || schema == "" || name == "" {
					return &usageError{fmt.Errorf("%q: specify a table as SCHEMA.TABLE", arg)}
				}
				req.Tables = append(req.Tables, model.TableName{Schema: schema, Table: name})
			}
			return a.scan(c, req)
		},
	}
	c.Flags().BoolVar(&req.RemoveExtra, "remove-surplus", false, "delete extra rows that only this replica has, after saving them in a file")
	c.Flags().BoolVar(&status, "status", false, "show when the tables were last compared and what differs, without starting a scan")
	c.Flags().BoolVar(&stop, "stop", false, "stop a manual scan")
	c.MarkFlagsMutuallyExclusive("remove-surplus", "status", "stop")
	return c
}

// scan begins a comparison and shows it until its end.
func (a *app) scan(c *cobra.Command, req admin.ScanRequest) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), planTimeout)
	defer cancel()
	is, err := daemon.BeginScan(ctx, req)
	if err != nil {
		return a.reportRefusal(c.Name(), err)
	}
	width, said := terminalWidth(a.Stdout), ""
	for is.Requested > 0 {
		if text := scanProgressText(is); !a.wantsJSON() && quote.Changed(&said, text) {
			if width > 0 {
				redrawLine(a.Stdout, text[:min(len(text), width-1)])
			} else if is.WaitReason != "" {
				a.printf("%s\n", text)
			}
		}
		if err := retry.Wait(c.Context(), scanPollInterval); err != nil {
			return errors.New("stopped showing progress; the scan continues: run `resilver scan --status` to check it, or `resilver scan --stop` to stop it")
		}
		if is, err = daemon.Scan(c.Context()); err != nil {
			return err
		}
	}
	if width > 0 && !a.wantsJSON() {
		redrawLine(a.Stdout, "")
	}
	if a.wantsJSON() {
		err = a.printJSON(is)
	} else {
		printScanStatus(a.Stdout, is)
	}
	if err == nil && len(is.Diffs)+len(is.Failed) > 0 {
		err = reportedError{errors.New("rows differ from the primary's, or were not compared")}
	}
	return err
}

const scanPollInterval = 50 * time.Millisecond

// scanProgressText is a comparison under way in one line.
func scanProgressText(is model.ScanStatus) string {
	if is.WaitReason != "" {
		return "waiting: " + is.WaitReason
	}
	return fmt.Sprintf("%s  %d tables left  %s", copyProgressText(state.Progress{Bytes: is.Done, BytesTotal: is.Bytes}), is.Requested, is.Table)
}

func printScanStatus(w io.Writer, is model.ScanStatus) {
	switch {
	case is.DisabledReason != "":
		safeFprintf(w, "this node is not scanned: %s\n", is.DisabledReason)
		return
	case is.Tables == 0:
		safeFprintf(w, "no table has been compared yet\n")
	case is.VerifiedAt.IsZero():
		safeFprintf(w, "%d tables, not all of them compared yet: %s\n", is.Tables, is.Oldest)
	default:
		safeFprintf(w, "%d tables, all compared since %s; least recently: %s\n", is.Tables, stampText(is.VerifiedAt), is.Oldest)
	}
	if is.Todo > 0 {
		safeFprintf(w, "in progress: %s of about %s, %s\n", size.Text(is.Done), size.Text(is.Bytes), is.Table)
	}
	if is.WaitReason != "" {
		safeFprintf(w, "waiting: %s\n", is.WaitReason)
	}
	for _, t := range is.Repaired {
		safeFprintf(w, "repaired: %s%s\n", t.String(), savedRowsNote(t.File))
	}
	for _, t := range is.Diffs {
		safeFprintf(w, "DIFFERS: %s: %s%s\n", t.String(), cmp.Or(t.Reason, "still being checked"), savedRowsNote(t.File))
		printFix(w, t.Hint)
	}
	for _, o := range is.Failed {
		safeFprintf(w, "NOT COMPARED: %s: %s; resilver retries within an hour\n", o.Table, o.Reason)
	}
	for _, o := range is.Skipped {
		safeFprintf(w, "skipped: %s: %s\n", o.Table, o.Reason)
	}
}

func savedRowsNote(path string) string {
	if path == "" {
		return ""
	}
	return "; the rows are saved in " + path
}
