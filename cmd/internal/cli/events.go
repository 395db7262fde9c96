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

// eventsPollInterval is how often `events --follow` polls the sidecar.
const eventsPollInterval = 2 * time.Second

func (a *app) eventsCommand() *cobra.Command {
	var since string
	var follow bool
	c := &cobra.Command{
		Use:     "events",
		GroupID: "monitoring",
		Args:    cobra.NoArgs,
		Short:   "Show the cluster's event log, oldest first",
		Long:    eventsHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			sinceTime, err := parseSince(since, time.Now())
			if err != nil {
				return err
			}
			client, err := admin.Dial(a.socket)
			if err != nil {
				return err
			}

			printer := eventPrinter{
				app:     a,
				get:     client.Get,
				since:   sinceTime,
				printed: map[string]bool{},
			}
			return printer.printEvents(c.Context(), follow)
		},
	}

	c.Flags().StringVar(&since, "since", "24h",
		"start of the period: a duration such as 7d, or a UTC time such as 2026-12-20T02:00:00Z, \"2026-12-20 02:00\" or 2026-12-20")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new events until Ctrl-C")
	return c
}

// parseSince parses the value of --since: a duration before now, which may be in days, or a time.
func parseSince(text string, now time.Time) (time.Time, error) {
	age, err := config.ParseDuration(text)
	if err == nil && age >= 0 {
		return now.Add(-age), nil
	}

	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return now, &usageError{fmt.Errorf("--since %q is neither a duration such as 24h or 7d nor a time such as 2026-12-20T02:00:00Z, '2026-12-20 02:00' or 2026-12-20", text)}
}

// eventPrinter prints each event once, even though every poll returns all events since the same time.
type eventPrinter struct {
	*app
	get       func(ctx context.Context, route string) (json.RawMessage, error)
	since     time.Time
	printed   map[string]bool
	nodeWidth int // length of the longest node name so far
}

// printEvents prints the past events. With follow, it then prints new events until ctx is cancelled or the reader of
// stdout exits. While following, it waits for a sidecar that is being restarted.
func (p *eventPrinter) printEvents(ctx context.Context, follow bool) error {
	if err := p.printNewEvents(ctx); err != nil {
		return err
	}
	if len(p.printed) == 0 && !p.wantsJSON() {
		p.printf("no events since %s\n", p.since.UTC().Format(time.RFC3339))
	}
	if !follow {
		return nil
	}

	retrying := false
	for retry.Wait(ctx, eventsPollInterval) == nil && !isBrokenPipe(p.Stdout) {
		err := p.printNewEvents(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && toAdminError(err).Code != codeUnreachable:
			return err
		case err != nil && !retrying:
			p.printError(fmt.Errorf("%w; retrying", err))
		}
		retrying = err != nil
	}
	return nil
}

// printNewEvents fetches the events from the sidecar, and prints those that it has not printed before.
func (p *eventPrinter) printNewEvents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	raw, err := p.get(ctx, "events?since="+url.QueryEscape(p.since.UTC().Format(time.RFC3339Nano)))
	if err != nil {
		return err
	}
	entries, err := decodeResponse[[]withRawJSON[model.Event]](raw)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		p.nodeWidth = max(p.nodeWidth, len(entry.value.Node))
	}
	for _, entry := range entries {
		p.printOnce(entry)
	}
	return nil
}

// printOnce prints an event as one line of text or JSON, unless it has been printed before.
func (p *eventPrinter) printOnce(entry withRawJSON[model.Event]) {
	event := entry.value
	key := string(entry.raw)
	if event.ID != "" {
		// The key omits the time, which may be corrected once the event is in the Raft log.
		key = event.ID + event.Text
	}
	if p.printed[key] {
		return
	}
	p.printed[key] = true

	line := quote.JSON(string(entry.raw))
	if !p.wantsJSON() {
		timestamp := event.Time.UTC().Format(time.RFC3339)
		line = fmt.Sprintf("%s  %-*s  %s", timestamp, p.nodeWidth, orDash(event.Node), withFix(event.Text, event.Hint))
	}
	p.jsonPrinted = true
	p.printf("%s\n", strings.TrimSpace(line))
}
