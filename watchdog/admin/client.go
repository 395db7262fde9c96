package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"syscall"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/unixhttp"
)

// UnreachableError means that no daemon answers at the socket.
type UnreachableError struct {
	Socket string
	Err    error
}

func (e *UnreachableError) Unwrap() error { return e.Err }

func (e *UnreachableError) Error() string {
	cure := "is `resilver run` running?"
	switch {
	case errors.Is(e.Err, fs.ErrNotExist):
		return fmt.Sprintf("the sidecar cannot be reached: %s does not exist; start the resilver service (`resilver run`), or name its socket with --socket", e.Socket)
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return fmt.Sprintf("the sidecar cannot be reached: no process listens at %s; start the resilver service (`resilver run`)", e.Socket)
	case errors.Is(e.Err, fs.ErrPermission):
		return fmt.Sprintf("the sidecar cannot be reached: permission denied on %s; use root, or add your user to admin.readers or admin.writers, and check that it can enter the socket's directory", e.Socket)
	}
	return fmt.Sprintf("the sidecar cannot be reached at %s: %v; %s", e.Socket, e.Err, cure)
}

// Client asks a daemon over its admin socket. A no is an *Error, silence an
// *Unreachable. It may be used by several goroutines.
type Client struct{ socket string }

// Dial connects to the daemon's socket once, to see that it is reachable. Each
// request connects again.
func Dial(socket string) (*Client, error) {
	c, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(context.Background(), "unix", socket)
	if err != nil {
		return nil, &UnreachableError{Socket: socket, Err: err}
	}
	_ = c.Close()
	return &Client{socket: socket}, nil
}

// Get returns the JSON of a route that only looks, such as "status".
func (c *Client) Get(ctx context.Context, route string) (json.RawMessage, error) {
	return c.do(ctx, http.MethodGet, route, nil)
}

// Status returns the cluster as the node sees it.
func (c *Client) Status(ctx context.Context) (Status, error) { return get[Status](ctx, c, "status") }

// Plan returns what the node would do now.
func (c *Client) Plan(ctx context.Context) (Plan, error) { return get[Plan](ctx, c, "plan") }

// Primary returns the primary by the word of a majority, not by what the node remembers.
func (c *Client) Primary(ctx context.Context) (Primary, error) {
	return get[Primary](ctx, c, "primary")
}

// Doctor returns what the node's sidecar finds of its node.
func (c *Client) Doctor(ctx context.Context) (Doctor, error) { return get[Doctor](ctx, c, "doctor") }

// History returns the cluster's rebuilds, newest first.
func (c *Client) History(ctx context.Context) ([]model.Record, error) {
	return get[[]model.Record](ctx, c, "history")
}

// Rebuild asks for a rebuild of the node, and returns with the grant.
func (c *Client) Rebuild(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rebuild", r)
}

// Rejoin has the node follow the primary again; the answer has no ID where nothing had to be
// rebuilt for that.
func (c *Client) Rejoin(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rejoin", r)
}

// Drill asks for a drill, and returns with the grant.
func (c *Client) Drill(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "drill", r)
}

// Backup asks for a backup, and returns with the grant.
func (c *Client) Backup(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "backup", r)
}

// Rollback asks for the way back to the datadir that the last rebuild set
// aside, and returns with the grant.
func (c *Client) Rollback(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rollback", r)
}

func (c *Client) requestRebuild(ctx context.Context, route string, r RebuildRequest) (out RebuildResponse, err error) {
	err = c.post(ctx, route, r, &out)
	return out, err
}

// Cancel ends the node's rebuild.
func (c *Client) Cancel(ctx context.Context) (out CancelResponse, err error) {
	err = c.post(ctx, "cancel", struct{}{}, &out)
	return out, err
}

// Pause stops new rebuilds.
func (c *Client) Pause(ctx context.Context, r PauseRequest) error {
	return c.post(ctx, "pause", r, nil)
}

// Resume ends a pause.
func (c *Client) Resume(ctx context.Context, r ResumeRequest) error {
	return c.post(ctx, "resume", r, nil)
}

// AckDataLoss acknowledges every failover that lost data, or may have.
func (c *Client) AckDataLoss(ctx context.Context) (out AckDataLossResponse, err error) {
	err = c.post(ctx, "ack/data-loss", struct{}{}, &out)
	return out, err
}

// Ack closes the breaker, and ends a critical lease whose holder will not finish.
func (c *Client) Ack(ctx context.Context) (out AckResponse, err error) {
	err = c.post(ctx, "ack", struct{}{}, &out)
	return out, err
}

// Accept says that a node is the primary, and that its data count, after some were lost.
func (c *Client) Accept(ctx context.Context, r AcceptRequest) (out AcceptResponse, err error) {
	err = c.post(ctx, "accept", r, &out)
	return out, err
}

// Switchover makes another node the primary; its plan is open to those who may only look.
func (c *Client) Switchover(ctx context.Context, o model.SwitchoverRequest) (out model.SwitchoverResult, err error) {
	if o.DryRun {
		query := url.Values{"to": {o.To}, "override": o.Override}
		if o.Force {
			query.Set("force", "true")
		}
		if o.AllowDataLoss {
			query.Set("lose", "true")
		}
		return get[model.SwitchoverResult](ctx, c, "switch?"+query.Encode())
	}
	err = c.post(ctx, "switch", o, &out)
	return out, err
}

// PrepareShutdown announces that mysqld is about to be stopped, and returns when it may be.
func (c *Client) PrepareShutdown(ctx context.Context) (out model.ShutdownResult, err error) {
	err = c.post(ctx, "before-stop", struct{}{}, &out)
	return out, err
}

// SetWritable opens the node's server as the primary.
func (c *Client) SetWritable(ctx context.Context, r SetWritableRequest) error {
	return c.post(ctx, "open", r, nil)
}

func get[T any](ctx context.Context, c *Client, route string) (T, error) {
	var out T
	raw, err := c.Get(ctx, route)
	if err != nil {
		return out, err
	}
	if err := json.Unmarshal(raw, &out); err != nil {
		return out, fmt.Errorf("read the sidecar's %s: %w", route, err)
	}
	return out, nil
}

func (c *Client) post(ctx context.Context, route string, in, out any) error {
	raw, err := c.do(ctx, http.MethodPost, route, in)
	if err != nil || out == nil {
		return err
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("read the sidecar's answer to %s: %w", route, err)
	}
	return nil
}

func (c *Client) do(ctx context.Context, method, route string, in any) (json.RawMessage, error) {
	within, cancel := context.WithTimeout(ctx, longTimeout+writeTimeout)
	defer cancel()
	status, raw, err := unixhttp.Ask(within, c.socket, method, "/v1/"+route, in)
	switch {
	case ctx.Err() != nil && err != nil:
		return nil, fmt.Errorf("ask the sidecar for %s: %w", route, context.Cause(ctx))
	case err != nil:
		return nil, &UnreachableError{Socket: c.socket, Err: err}
	case status == http.StatusOK:
		return raw, nil
	}
	var e Error
	if err := json.Unmarshal(raw, &e); err != nil || e.Code == "" {
		return nil, fmt.Errorf("ask the sidecar for %s: HTTP status %d without a reason", route, status)
	}
	return nil, &e
}
