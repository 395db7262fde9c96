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

// These timeouts limit how long the sidecar may take to respond.
const (
	requestTimeout = 30 * time.Second
	planTimeout    = 4 * time.Minute // for requests that run the safety checks, such as a plan or a rebuild
)

// withClient connects to the sidecar's admin socket and calls the function request. It passes the client, and a context
// that expires after timeout.
func (a *app) withClient(c *cobra.Command, timeout time.Duration, request func(*admin.Client, context.Context) error) error {
	client, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(c.Context(), timeout)
	defer cancel()
	return request(client, ctx)
}

// fetchAndPrint sends a GET request for route to the sidecar's admin API. With -o json, it prints the response as
// received. Otherwise it decodes the response and passes it to printText.
func fetchAndPrint[T any](a *app, c *cobra.Command, route string, printText func(T)) error {
	timeout := requestTimeout
	if strings.HasPrefix(route, "plan") {
		timeout = planTimeout
	}

	return a.withClient(c, timeout, func(client *admin.Client, ctx context.Context) error {
		raw, err := client.Get(ctx, route)
		if err != nil {
			return err
		}
		if a.wantsJSON() {
			return a.printJSON(raw)
		}

		response, err := decodeResponse[T](raw)
		if err != nil {
			return err
		}
		printText(response)
		return nil
	})
}

func decodeResponse[T any](raw json.RawMessage) (T, error) {
	var response T
	if err := json.Unmarshal(raw, &response); err != nil {
		return response, fmt.Errorf("read the sidecar's response: %w", err)
	}
	return response, nil
}

// withRawJSON holds a decoded value together with its original JSON, in which a newer sidecar may send more fields.
type withRawJSON[T any] struct {
	value T
	raw   json.RawMessage
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *withRawJSON[T]) UnmarshalJSON(text []byte) error {
	v.raw = bytes.Clone(text)
	return json.Unmarshal(text, &v.value)
}

// requestChange sends the sidecar a request that has no response body, using the function call. On success, it prints
// *successMessage, or an empty object with -o json. The message is a pointer so that the function can still extend it.
func (a *app) requestChange(c *cobra.Command, successMessage *string, call func(*admin.Client, context.Context) error) error {
	callWithEmptyResponse := func(client *admin.Client, ctx context.Context) (struct{}, error) {
		return struct{}{}, call(client, ctx)
	}
	return callAndPrint(a, c, callWithEmptyResponse, func(struct{}) string { return quote.Line(*successMessage) })
}

// callAndPrint sends the sidecar a request, and prints the response as JSON or as the text that format returns.
func callAndPrint[T any](
	a *app, c *cobra.Command, call func(*admin.Client, context.Context) (T, error), format func(T) string,
) error {
	return a.withClient(c, requestTimeout, func(client *admin.Client, ctx context.Context) error {
		response, err := call(client, ctx)
		if err != nil {
			return err
		}

		if a.wantsJSON() {
			return a.printJSON(response)
		}
		_, _ = io.WriteString(a.Stdout, format(response)+"\n")
		return nil
	})
}
