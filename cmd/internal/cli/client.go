package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// How long the daemon may take to answer.
const (
	quickAnswer = 30 * time.Second
	planAnswer  = 4 * time.Minute // a plan, or the grant of a rebuild
)

// ask runs do with a connection to the daemon and a deadline.
func (a *app) ask(c *cobra.Command, limit time.Duration, do func(daemon *admin.Client, ctx context.Context) error) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	return do(daemon, ctx)
}

// show prints the JSON of a route as it came, or its value as text.
func show[T any](a *app, c *cobra.Command, route string, text func(T)) error {
	limit := quickAnswer
	if strings.HasPrefix(route, "plan") {
		limit = planAnswer
	}
	return a.ask(c, limit, func(daemon *admin.Client, ctx context.Context) error {
		raw, err := daemon.Get(ctx, route)
		if err != nil {
			return err
		}
		if a.json() {
			return a.printJSON(raw)
		}
		value, err := read[T](raw)
		if err == nil {
			text(value)
		}
		return err
	})
}

// read is the value of what the daemon has answered.
func read[T any](raw json.RawMessage) (value T, err error) {
	if err = json.Unmarshal(raw, &value); err != nil {
		err = fmt.Errorf("read the sidecar's response: %w", err)
	}
	return value, err
}

// withRawJSON is a value with the JSON that it came as: a newer daemon says more.
type withRawJSON[T any] struct {
	is  T
	raw json.RawMessage
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *withRawJSON[T]) UnmarshalJSON(text []byte) error {
	v.raw = bytes.Clone(text)
	return json.Unmarshal(text, &v.is)
}

// change asks the daemon for a change and says that it is done.
func (a *app) change(c *cobra.Command, done *string, do func(daemon *admin.Client, ctx context.Context) error) error {
	return told(a, c, func(daemon *admin.Client, ctx context.Context) (struct{}, error) { return struct{}{}, do(daemon, ctx) },
		func(struct{}) string { return quote.Line(*done) })
}

// told asks the daemon for a change and shows its answer.
func told[T any](a *app, c *cobra.Command, do func(*admin.Client, context.Context) (T, error), text func(T) string) error {
	return a.ask(c, quickAnswer, func(daemon *admin.Client, ctx context.Context) error {
		answer, err := do(daemon, ctx)
		if err != nil {
			return err
		}
		if a.json() {
			return a.printJSON(answer)
		}
		_, _ = io.WriteString(a.Stdout, text(answer)+"\n")
		return nil
	})
}
