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

// UnreachableError means that no sidecar responds on the socket.
type UnreachableError struct {
	Socket string
	Err    error
}

func (e *UnreachableError) Unwrap() error { return e.Err }

func (e *UnreachableError) Error() string {
	switch {
	case errors.Is(e.Err, fs.ErrNotExist):
		return fmt.Sprintf("the sidecar cannot be reached: %s does not exist; start the resilver service (`resilver run`), or name its socket with --socket", e.Socket)
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return fmt.Sprintf("the sidecar cannot be reached: no process listens at %s; start the resilver service (`resilver run`)", e.Socket)
	case errors.Is(e.Err, fs.ErrPermission):
		return fmt.Sprintf("the sidecar cannot be reached: permission denied on %s; use root, or add your user to admin.readers or admin.writers, and check that it can enter the socket's directory", e.Socket)
	}
	return fmt.Sprintf("the sidecar cannot be reached at %s: %v; is `resilver run` running?", e.Socket, e.Err)
}

// Client sends requests to a sidecar's admin socket. Its methods return an [*Error] if the sidecar rejects a request,
// and an [*UnreachableError] if it does not respond. It is safe for concurrent use.
type Client struct{ socket string }

// Dial returns a Client for the sidecar's socket, or an [*UnreachableError] if the socket does not accept a test
// connection. No connection is kept open, because each request makes its own.
func Dial(socket string) (*Client, error) {
	c, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(context.Background(), "unix", socket)
	if err != nil {
		return nil, &UnreachableError{Socket: socket, Err: err}
	}
	_ = c.Close()
	return &Client{socket: socket}, nil
}

// Get returns the JSON response of a read-only route, such as "status".
func (c *Client) Get(ctx context.Context, route string) (json.RawMessage, error) {
	return c.do(ctx, http.MethodGet, route, nil)
}

// Status returns the cluster as the node sees it.
func (c *Client) Status(ctx context.Context) (Status, error) { return get[Status](ctx, c, "status") }

// Plan returns the recovery action that the node's sidecar would take now, and the results of its safety checks.
func (c *Client) Plan(ctx context.Context) (Plan, error) { return get[Plan](ctx, c, "plan") }

// Lease returns the rebuild lease, and the cluster's ID.
func (c *Client) Lease(ctx context.Context) (Lease, error) { return get[Lease](ctx, c, "lease") }

// Primary returns the primary that is recorded in Raft. A quorum confirms the answer, so it is not just this node's
// local copy.
func (c *Client) Primary(ctx context.Context) (Primary, error) {
	return get[Primary](ctx, c, "primary")
}

// Doctor runs the checks of `resilver doctor` on the node.
func (c *Client) Doctor(ctx context.Context) (Doctor, error) { return get[Doctor](ctx, c, "doctor") }

// RebuildHistory returns the cluster's rebuilds, newest first.
func (c *Client) RebuildHistory(ctx context.Context) ([]model.Record, error) {
	return get[[]model.Record](ctx, c, "history")
}

// Rebuild starts replacing the node's data with a clone of another node. It returns once the node has been granted the
// cluster's rebuild lease, and does not wait for the rebuild to finish.
func (c *Client) Rebuild(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rebuild", r)
}

// Rejoin makes the node replicate from the primary again, and rebuilds the node only as a last resort. The response has
// no ID if no rebuild was needed.
func (c *Client) Rejoin(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rejoin", r)
}

// Drill starts a drill: a test rebuild that takes and validates a clone, but does not touch the live server. It returns
// once the node has been granted the cluster's rebuild lease, and does not wait for the drill to finish.
func (c *Client) Drill(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "drill", r)
}

// Backup starts a backup into the directory r.To. It returns once the node has been granted the cluster's rebuild
// lease, and does not wait for the backup to finish.
func (c *Client) Backup(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "backup", r)
}

// Rollback starts restoring the datadir that the last rebuild replaced. It returns once the node has been granted the
// cluster's rebuild lease, and does not wait for the rollback to finish.
func (c *Client) Rollback(ctx context.Context, r RebuildRequest) (RebuildResponse, error) {
	return c.requestRebuild(ctx, "rollback", r)
}

// requestRebuild posts r to route, which starts a rebuild or a related operation, such as a backup or rollback.
func (c *Client) requestRebuild(ctx context.Context, route string, r RebuildRequest) (out RebuildResponse, err error) {
	err = c.post(ctx, route, r, &out)
	return out, err
}

// Cancel cancels the node's rebuild.
func (c *Client) Cancel(ctx context.Context) (out CancelResponse, err error) {
	err = c.post(ctx, "cancel", struct{}{}, &out)
	return out, err
}

// Pause suspends automatic recovery.
func (c *Client) Pause(ctx context.Context, r PauseRequest) error {
	return c.post(ctx, "pause", r, nil)
}

// Resume lifts a pause of automatic recovery.
func (c *Client) Resume(ctx context.Context, r ResumeRequest) error {
	return c.post(ctx, "resume", r, nil)
}

// AckDataLoss records that the operator has taken note of every failover that lost data or may have, and returns those
// failovers.
func (c *Client) AckDataLoss(ctx context.Context) (out AckDataLossResponse, err error) {
	err = c.post(ctx, "ack/data-loss", struct{}{}, &out)
	return out, err
}

// Ack resets the circuit breaker, which blocks all rebuilds while it is open. It also revokes the rebuild lease (the
// cluster-wide right to rebuild a node) if a rebuild has spent too long in the steps that follow the cloning.
func (c *Client) Ack(ctx context.Context) (out AckResponse, err error) {
	err = c.post(ctx, "ack", struct{}{}, &out)
	return out, err
}

// Accept declares a node the primary and the source of truth, even if it has lost transactions.
func (c *Client) Accept(ctx context.Context, r AcceptRequest) (out AcceptResponse, err error) {
	err = c.post(ctx, "accept", r, &out)
	return out, err
}

// Switchover makes another node the primary. A dry run is sent as a GET request, so that users with read-only access
// can run it.
func (c *Client) Switchover(ctx context.Context, r model.SwitchoverRequest) (out model.SwitchoverResult, err error) {
	if !r.DryRun {
		err = c.post(ctx, "switch", r, &out)
		return out, err
	}

	query := url.Values{"to": {r.To}, "override": r.Override}
	if r.Force {
		query.Set("force", "true")
	}
	if r.AllowDataLoss {
		query.Set("lose", "true")
	}
	return get[model.SwitchoverResult](ctx, c, "switch?"+query.Encode())
}

// PrepareShutdown tells the sidecar that its mysqld is about to be stopped, and returns once the caller may stop
// mysqld. If the configuration key policy.switchover_on_shutdown is on, a primary first switches over to a replica.
func (c *Client) PrepareShutdown(ctx context.Context) (out model.ShutdownResult, err error) {
	err = c.post(ctx, "before-stop", struct{}{}, &out)
	return out, err
}

// SetWritable makes the node's server writable as the primary.
func (c *Client) SetWritable(ctx context.Context, r SetWritableRequest) error {
	return c.post(ctx, "open", r, nil)
}

// get sends a GET request for route, and returns the JSON response decoded as T.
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

// post sends a POST request for route, with body encoded as JSON. It decodes the response into out, unless out is nil.
func (c *Client) post(ctx context.Context, route string, body, out any) error {
	raw, err := c.do(ctx, http.MethodPost, route, body)
	if err != nil || out == nil {
		return err
	}
	if err := json.Unmarshal(raw, out); err != nil {
		return fmt.Errorf("read the sidecar's answer to %s: %w", route, err)
	}
	return nil
}

// do sends a request with body encoded as JSON, and returns the content of a successful response. It returns an
// [*UnreachableError] if the sidecar does not respond, and an [*Error] if the sidecar rejects the request.
func (c *Client) do(ctx context.Context, method, route string, body any) (json.RawMessage, error) {
	requestCtx, cancel := context.WithTimeout(ctx, longTimeout+writeTimeout)
	defer cancel()

	status, raw, err := unixhttp.Request(requestCtx, c.socket, method, "/v1/"+route, body)
	switch {
	case ctx.Err() != nil && err != nil:
		return nil, fmt.Errorf("ask the sidecar for %s: %w", route, context.Cause(ctx))
	case err != nil:
		return nil, &UnreachableError{Socket: c.socket, Err: err}
	case status == http.StatusOK:
		return raw, nil
	}

	var apiErr Error
	if err := json.Unmarshal(raw, &apiErr); err != nil || apiErr.Code == "" {
		return nil, fmt.Errorf("ask the sidecar for %s: HTTP status %d without a reason", route, status)
	}
	return nil, &apiErr
}
