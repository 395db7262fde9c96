package peer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"resilver/watchdog/model"
)

// ClockOffset returns how far the named node's clock is ahead of the local one, to about a second. It also works before
// this node is a member, because it uses the Date header, which even a refusal has.
func (c *Client) ClockOffset(ctx context.Context, node string) (ahead time.Duration, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "http://"+node+"/", nil)
	if err != nil {
		return 0, err
	}
	resp, err := c.byNode.Do(req)
	if err != nil {
		return 0, fmt.Errorf("ask %s for its time: %w", node, err)
	}
	_ = resp.Body.Close()

	remoteTime, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return 0, fmt.Errorf("ask %s for its time: %w", node, err)
	}
	return time.Until(remoteTime), nil
}

// CheckPort tests whether the named node's peer port is reachable at address. Any HTTP response counts as success. It
// opens a new connection, because an established one may still work although a firewall blocks new ones.
func (c *Client) CheckPort(ctx context.Context, node, address string) model.PortCheck {
	result := model.PortCheck{Port: model.PortPeer, Net: "tcp", Address: address}

	conn, err := c.port.dial(ctx, protoPeer, address, node)
	if err != nil {
		var opErr *net.OpError
		tcpDialFailed := errors.As(err, &opErr) && opErr.Op == "dial"
		result.Connected = !tcpDialFailed
		result.Err = err.Error()
		return result
	}
	defer func() { _ = conn.Close() }()
	result.Connected = true

	resp, err := sendSingleRequest(ctx, conn, http.MethodHead, node+"/")
	if err != nil {
		result.Err = err.Error()
		return result
	}
	_ = resp.Body.Close()
	return result
}

// sendSingleRequest sends one HTTP request without a body on conn, which must be newly opened, and returns the
// response. A completed TLS handshake does not show that the server has accepted this node's certificate; only a
// response does.
func sendSingleRequest(ctx context.Context, conn net.Conn, method, hostAndPath string) (*http.Response, error) {
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	stopWatchingCtx := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stopWatchingCtx()

	req, err := http.NewRequestWithContext(ctx, method, "http://"+hostAndPath, nil)
	if err != nil {
		return nil, err
	}
	if err := req.Write(conn); err != nil {
		return nil, err
	}
	return http.ReadResponse(bufio.NewReader(conn), req)
}
