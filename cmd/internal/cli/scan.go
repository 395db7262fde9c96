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
	var showStatus, stop bool
	c := &cobra.Command{
		Use:     "scan [SCHEMA.TABLE]...",
		GroupID: "operations",
		Short:   "Compare this replica's rows with the primary's by checksum, and repair differences",
		Long:    scanHelp,
		Example: "  resilver scan shop.orders\n  resilver scan --status",
		RunE: func(c *cobra.Command, args []string) error {
			if showStatus {
				return fetchAndPrint(a, c, "scan", func(scan model.ScanStatus) { printScanStatus(a.Stdout, scan) })
			}
			if stop {
				message := "the manual scan is stopped; the background scan continues if scan.every is set"
				return a.requestChange(c, &message, func(client *admin.Client, ctx context.Context) error {
					_, err := client.StartOrStopScan(ctx, admin.ScanRequest{Stop: true})
					return err
				})
			}

			for _, arg := range args {
				schema, name, hasDot := strings.Cut(arg, ".")
				if !hasDot || schema == "" || name == "" {
					return &usageError{fmt.Errorf("%q: specify a table as SCHEMA.TABLE", arg)}
				}
				req.Tables = append(req.Tables, model.TableName{Schema: schema, Table: name})
			}
			return a.scan(c, req)
		},
	}

	c.Flags().BoolVar(&req.RemoveExtra, "remove-surplus", false,
		"delete extra rows that only this replica has, after saving them in a file")
	c.Flags().BoolVar(&showStatus, "status", false,
		"show when the tables were last compared and what differs, without starting a scan")
	c.Flags().BoolVar(&stop, "stop", false, "stop a manual scan")
	c.MarkFlagsMutuallyExclusive("remove-surplus", "status", "stop")
	return c
}

// scan starts a manual scan, waits for it to finish, and prints the result. It returns an error if rows still differ
// or a table could not be compared.
func (a *app) scan(c *cobra.Command, req admin.ScanRequest) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(c.Context(), planTimeout)
	defer cancel()

	status, err := client.StartOrStopScan(ctx, req)
	if err != nil {
		return a.reportRefusal(c.Name(), err)
	}
	status, err = a.followScan(c.Context(), client, status)
	if err != nil {
		return err
	}

	if a.wantsJSON() {
		if err := a.printJSON(status); err != nil {
			return err
		}
	} else {
		printScanStatus(a.Stdout, status)
	}

	if len(status.Diffs)+len(status.Failed) > 0 {
		return reportedError{errors.New("rows differ from the primary's, or were not compared")}
	}
	return nil
}

// followScan polls the sidecar until the requested tables have been compared, and returns the final status. On a
// terminal, it shows a progress line. Otherwise it prints only the reasons for which the scan waits.
func (a *app) followScan(ctx context.Context, client *admin.Client, status model.ScanStatus) (model.ScanStatus, error) {
	width := terminalWidth(a.Stdout)
	lastLine := ""
	for status.Requested > 0 {
		line := scanProgressText(status)
		if !a.wantsJSON() && quote.Changed(&lastLine, line) {
			if width > 0 {
				redrawLine(a.Stdout, line[:min(len(line), width-1)])
			} else if status.WaitReason != "" {
				a.printf("%s\n", line)
			}
		}

		if err := retry.Wait(ctx, scanPollInterval); err != nil {
			return status, errors.New("stopped showing progress; the scan continues: run `resilver scan --status` to check it, or `resilver scan --stop` to stop it")
		}
		var err error
		if status, err = client.Scan(ctx); err != nil {
			return status, err
		}
	}

	if width > 0 && !a.wantsJSON() {
		redrawLine(a.Stdout, "")
	}
	return status, nil
}

const scanPollInterval = 50 * time.Millisecond

// scanProgressText describes a running scan in one line.
func scanProgressText(scan model.ScanStatus) string {
	if scan.WaitReason != "" {
		return "waiting: " + scan.WaitReason
	}
	return fmt.Sprintf("%s  %d tables left  %s", progressBarText(state.Progress{Bytes: scan.Done, BytesTotal: scan.Bytes}), scan.Requested, scan.Table)
}

func printScanStatus(w io.Writer, scan model.ScanStatus) {
	switch {
	case scan.DisabledReason != "":
		safeFprintf(w, "this node is not scanned: %s\n", scan.DisabledReason)
		return
	case scan.Tables == 0:
		safeFprintf(w, "no table has been compared yet\n")
	case scan.VerifiedAt.IsZero():
		safeFprintf(w, "%d tables, not all of them compared yet: %s\n", scan.Tables, scan.Oldest)
	default:
		safeFprintf(w, "%d tables, all compared since %s; least recently: %s\n",
			scan.Tables, stampText(scan.VerifiedAt), scan.Oldest)
	}

	if scan.Todo > 0 {
		safeFprintf(w, "in progress: %s of about %s, %s\n", size.Text(scan.Done), size.Text(scan.Bytes), scan.Table)
	}
	if scan.WaitReason != "" {
		safeFprintf(w, "waiting: %s\n", scan.WaitReason)
	}

	for _, table := range scan.Repaired {
		safeFprintf(w, "repaired: %s%s\n", table.String(), savedRowsNote(table.File))
	}
	for _, table := range scan.Diffs {
		safeFprintf(w, "DIFFERS: %s: %s%s\n", table.String(), cmp.Or(table.Reason, "still being checked"), savedRowsNote(table.File))
		printFix(w, table.Hint)
	}
	for _, table := range scan.Failed {
		safeFprintf(w, "NOT COMPARED: %s: %s; resilver retries within an hour\n", table.Table, table.Reason)
	}
	for _, table := range scan.Skipped {
		safeFprintf(w, "skipped: %s: %s\n", table.Table, table.Reason)
	}
}

// savedRowsNote returns a phrase that names the file in which a scan has saved the rows that differed from the
// primary's. It returns "" if path is empty.
func savedRowsNote(path string) string {
	if path == "" {
		return ""
	}
	return "; the rows are saved in " + path
}
