package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// eventsPollInterval is how often `events --follow` asks.
const eventsPollInterval = 2 * time.Second

func (a *app) eventsCommand() *cobra.Command {
	var since string
	var follow bool
	c := &cobra.Command{
		Use: "events", GroupID: "look", Args: cobra.NoArgs,
		Short: "Show the cluster's event log, oldest first",
		Long:  eventsHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := parseSince(since, time.Now())
			if err != nil {
				return err
			}
			daemon, err := admin.Dial(a.socket)
			if err != nil {
				return err
			}
			s := eventPrinter{app: a, get: daemon.Get, since: from, printed: map[string]bool{}}
			return s.printEvents(c.Context(), follow)
		},
	}
	c.Flags().StringVar(&since, "since", "24h", "start of the period: a duration such as 7d, or a UTC time such as 2026-12-20T02:00:00Z, \"2026-12-20 02:00\" or 2026-12-20")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new events until Ctrl-C")
	return c
}

// parseSince reads a duration back from now, also in days, or a time.
func parseSince(text string, now time.Time) (time.Time, error) {
	if d, err := config.ParseDuration(text); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return now, &usageError{fmt.Errorf("--since %q is neither a duration such as 24h or 7d nor a time such as 2026-12-20T02:00:00Z, '2026-12-20 02:00' or 2026-12-20", text)}
}

// eventPrinter prints each event once, however often the daemon tells it.
type eventPrinter struct {
	*app
	get       func(ctx context.Context, route string) (json.RawMessage, error)
	since     time.Time
	printed   map[string]bool
	nodeWidth int // of the longest node's name so far
}

// printEvents prints what happened; to follow, it goes on until ctx ends or nobody reads any
// more, and waits for a daemon that is started again.
func (s *eventPrinter) printEvents(ctx context.Context, follow bool) error {
	if err := s.printNewEvents(ctx); err != nil {
		return err
	}
	if len(s.printed) == 0 && !s.wantsJSON() {
		s.printf("no events since %s\n", s.since.UTC().Format(time.RFC3339))
	}
	for waits := false; follow && retry.Wait(ctx, eventsPollInterval) == nil && !isBrokenPipe(s.Stdout); {
		err := s.printNewEvents(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && toAdminError(err).Code != codeUnreachable:
			return err
		case err != nil && !waits:
			s.printError(fmt.Errorf("%w; retrying", err))
		}
		waits = err != nil
	}
	return nil
}

// printNewEvents prints what was not told yet.
func (s *eventPrinter) printNewEvents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	raw, err := s.get(ctx, "events?since="+url.QueryEscape(s.since.UTC().Format(time.RFC3339Nano)))
	if err != nil {
		return err
	}
	happened, err := decodeResponse[[]withRawJSON[model.Event]](raw)
	if err != nil {
		return err
	}
	for _, one := range happened {
		s.nodeWidth = max(s.nodeWidth, len(one.value.Node))
	}
	for _, one := range happened {
		e, line, key := one.value, quote.JSON(string(one.raw)), string(one.raw)
		if e.ID != "" { // its time may be put right once the lease's log has it
			key = e.ID + e.Text
		}
		if s.printed[key] {
			continue
		}
		s.printed[key] = true
		if !s.wantsJSON() {
			line = fmt.Sprintf("%s  %-*s  %s", e.Time.UTC().Format(time.RFC3339), s.nodeWidth, orDash(e.Node), withFix(e.Text, e.Hint))
		}
		s.jsonPrinted = true
		s.printf("%s\n", strings.TrimSpace(line))
	}
	return nil
}
