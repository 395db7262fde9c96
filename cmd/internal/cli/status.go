package cli

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// watchInterval is how often `status --watch` polls the sidecar.
const watchInterval = time.Second

func (a *app) statusCommand() *cobra.Command {
	var watch bool
	c := &cobra.Command{
		Use:     "status",
		GroupID: "monitoring",
		Args:    cobra.NoArgs,
		Short:   "Show the cluster's health, recent failovers, and how to fix each problem",
		Long: `Show the cluster as this node's sidecar sees it.

The first line is the verdict: HEALTHY, DEGRADED, NO WRITES or UNKNOWN. The next
lines say whether an automatic failover is possible and would be lossless. The last
failover is shown for 24 hours. One that lost data, or may have, is shown until you
run "resilver ack --data-loss".

The exit code does not depend on the verdict. Scripts can read verdict.state from
"resilver status -o json".`,
		RunE: func(c *cobra.Command, _ []string) error {
			if watch {
				return a.watchStatus(c.Context())
			}
			return fetchAndPrint(a, c, "status", func(s admin.Status) { printStatus(a.Stdout, s) })
		},
	}

	c.Flags().BoolVarP(&watch, "watch", "w", false, "refresh every second, until Ctrl-C")
	return c
}

// watchStatus prints the status repeatedly: in place on a terminal, otherwise one page after another, and with -o json
// as one object per line. It fails if the sidecar is unreachable at the start. In text mode, it waits for a sidecar
// that becomes unreachable later.
func (a *app) watchStatus(ctx context.Context) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}

	screen := &screen{w: a.Stdout, isTerminal: terminalWidth(a.Stdout) > 0}
	for {
		if err := a.watchOnce(ctx, client, screen); err != nil {
			return err
		}
		if interrupted := retry.Wait(ctx, watchInterval) != nil; interrupted {
			return nil // Ctrl-C is the normal way to stop watching
		}
	}
}

// watchOnce fetches and prints the status once, for `resilver status --watch`. If the sidecar is unreachable and the
// output is text, it shows the error on the screen and returns nil, so that watching continues.
func (a *app) watchOnce(ctx context.Context, client *admin.Client, screen *screen) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	raw, err := client.Get(ctx, "status")
	switch {
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		return nil
	case err != nil && toAdminError(err).Code == codeUnreachable && !a.wantsJSON():
		screen.show(quote.Line(err.Error()) + "\n")
		return nil
	case err != nil:
		return err
	case a.wantsJSON():
		_, err := io.WriteString(sanitizeJSON(a.Stdout), strings.TrimSpace(string(raw))+"\n")
		return err
	}

	status, err := decodeResponse[admin.Status](raw)
	if err != nil {
		return err
	}
	var page strings.Builder
	printStatus(&page, status)
	screen.show(page.String())
	return nil
}

// screen prints pages of text. On a terminal, each page replaces the previous one.
type screen struct {
	w          io.Writer
	isTerminal bool
	shown      bool
}

// show prints one page of `resilver status --watch`. On a terminal, the page replaces the previous one. Otherwise it
// follows after an empty line.
func (s *screen) show(page string) {
	page = quote.Lines(page)
	switch {
	case s.isTerminal:
		// Move the cursor to the top left, clear the rest of each line, and then clear the rest of the screen.
		page = "\x1b[H" + strings.ReplaceAll(page, "\n", "\x1b[K\n") + "\x1b[J"
		if !s.shown {
			page = "\x1b[2J" + page // the first page clears the whole screen
		}
	case s.shown:
		page = "\n" + page
	}

	s.shown = true
	_, _ = io.WriteString(rawWriter(s.w), page)
}
