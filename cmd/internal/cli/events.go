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

// eventsPace is how often `events --follow` asks.
const eventsPace = 2 * time.Second

func (a *app) eventsCommand() *cobra.Command {
	var since string
	var follow bool
	c := &cobra.Command{
		Use: "events", GroupID: "look", Args: cobra.NoArgs,
		Short: "Show the cluster's event log, oldest first",
		Long:  eventsHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := sinceWhen(since, time.Now())
			if err != nil {
				return err
			}
			daemon, err := admin.Dial(a.socket)
			if err != nil {
				return err
			}
			s := eventPrinter{app: a, ask: daemon.Get, from: from, told: map[string]bool{}}
			return s.tell(c.Context(), follow)
		},
	}
	c.Flags().StringVar(&since, "since", "24h", "start of the period: a duration such as 7d, or a UTC time such as 2026-12-20T02:00:00Z, \"2026-12-20 02:00\" or 2026-12-20")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new events until Ctrl-C")
	return c
}

// sinceWhen reads a duration back from now, also in days, or a time.
func sinceWhen(text string, now time.Time) (time.Time, error) {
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
	ask   func(ctx context.Context, route string) (json.RawMessage, error)
	from  time.Time
	told  map[string]bool
	width int // of the longest node's name so far
}

// tell prints what happened; to follow, it goes on until ctx ends or nobody reads any
// more, and waits for a daemon that is started again.
func (s *eventPrinter) tell(ctx context.Context, follow bool) error {
	if err := s.more(ctx); err != nil {
		return err
	}
	if len(s.told) == 0 && !s.json() {
		s.printf("no events since %s\n", s.from.UTC().Format(time.RFC3339))
	}
	for waits := false; follow && retry.Wait(ctx, eventsPace) == nil && !unread(s.Stdout); {
		err := s.more(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && failureOf(err).Code != codeUnreachable:
			return err
		case err != nil && !waits:
			s.complain(fmt.Errorf("%w; retrying", err))
		}
		waits = err != nil
	}
	return nil
}

// more prints what was not told yet.
func (s *eventPrinter) more(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quickAnswer)
	defer cancel()
	raw, err := s.ask(ctx, "events?since="+url.QueryEscape(s.from.UTC().Format(time.RFC3339Nano)))
	if err != nil {
		return err
	}
	happened, err := read[[]withRawJSON[model.Event]](raw)
	if err != nil {
		return err
	}
	for _, one := range happened {
		s.width = max(s.width, len(one.is.Node))
	}
	for _, one := range happened {
		e, line, key := one.is, quote.JSON(string(one.raw)), string(one.raw)
		if e.ID != "" { // its time may be put right once the lease's log has it
			key = e.ID + e.Text
		}
		if s.told[key] {
			continue
		}
		s.told[key] = true
		if !s.json() {
			line = fmt.Sprintf("%s  %-*s  %s", e.Time.UTC().Format(time.RFC3339), s.width, orDash(e.Node), withCure(e.Text, e.Hint))
		}
		s.answered = true
		s.printf("%s\n", strings.TrimSpace(line))
	}
	return nil
}
