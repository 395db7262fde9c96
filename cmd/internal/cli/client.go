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
	requestTimeout = 30 * time.Second
	planTimeout    = 4 * time.Minute // a plan, or the grant of a rebuild
)

// withClient runs do with a connection to the daemon and a deadline.
func (a *app) withClient(c *cobra.Command, limit time.Duration, do func(daemon *admin.Client, ctx context.Context) error) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	return do(daemon, ctx)
}

// fetchAndPrint prints the JSON of a route as it came, or its value as text.
func fetchAndPrint[T any](a *app, c *cobra.Command, route string, text func(T)) error {
	limit := requestTimeout
	if strings.HasPrefix(route, "plan") {
		limit = planTimeout
	}
	return a.withClient(c, limit, func(daemon *admin.Client, ctx context.Context) error {
		raw, err := daemon.Get(ctx, route)
		if err != nil {
			return err
		}
		if a.wantsJSON() {
			return a.printJSON(raw)
		}
		value, err := decodeResponse[T](raw)
		if err == nil {
			text(value)
		}
		return err
	})
}

// decodeResponse is the value of what the daemon has answered.
func decodeResponse[T any](raw json.RawMessage) (value T, err error) {
	if err = json.Unmarshal(raw, &value); err != nil {
		err = fmt.Errorf("read the sidecar's response: %w", err)
	}
	return value, err
}

// withRawJSON is a value with the JSON that it came as: a newer daemon says more.
type withRawJSON[T any] struct {
	value T
	raw   json.RawMessage
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *withRawJSON[T]) UnmarshalJSON(text []byte) error {
	v.raw = bytes.Clone(text)
	return json.Unmarshal(text, &v.value)
}

// requestChange asks the daemon for a change and says that it is done.
func (a *app) requestChange(c *cobra.Command, done *string, do func(daemon *admin.Client, ctx context.Context) error) error {
	return callAndPrint(a, c, func(daemon *admin.Client, ctx context.Context) (struct{}, error) { return struct{}{}, do(daemon, ctx) },
		func(struct{}) string { return quote.Line(*done) })
}

// callAndPrint asks the daemon for a change and shows its answer.
func callAndPrint[T any](a *app, c *cobra.Command, do func(*admin.Client, context.Context) (T, error), text func(T) string) error {
	return a.withClient(c, requestTimeout, func(daemon *admin.Client, ctx context.Context) error {
		answer, err := do(daemon, ctx)
		if err != nil {
			return err
		}
		if a.wantsJSON() {
			return a.printJSON(answer)
		}
		_, _ = io.WriteString(a.Stdout, text(answer)+"\n")
		return nil
	})
}
