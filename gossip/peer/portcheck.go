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

const peerCheckPath = "/v1/checkup"

// ClockOffset is how far the clock of the named node is ahead of this one's, to about a second.
// A node that is no member yet learns it, too: any answer has it.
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
	at, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return 0, fmt.Errorf("ask %s for its time: %w", node, err)
	}
	return time.Until(at), nil
}

// CheckPort tries the way to the peer port of the named node at address, by a new
// connection: those that are kept say nothing of a firewall. Any answer will do.
func (c *Client) CheckPort(ctx context.Context, node, address string) model.PortCheck {
	way := model.PortCheck{Port: model.PortPeer, Net: "tcp", Address: address}
	conn, err := c.port.dial(ctx, protoPeer, address, node)
	if err != nil {
		var dialled *net.OpError
		way.Connected, way.Err = !errors.As(err, &dialled) || dialled.Op != "dial", err.Error()
		return way
	}
	defer func() { _ = conn.Close() }()
	way.Connected = true
	resp, err := sendSingleRequest(ctx, conn, http.MethodHead, node+"/")
	if err != nil {
		way.Err = err.Error()
		return way
	}
	_ = resp.Body.Close()
	return way
}

// sendSingleRequest sends the one request of a new connection. Whether the other end takes this node's
// certificate shows only with its answer.
func sendSingleRequest(ctx context.Context, conn net.Conn, method, target string) (*http.Response, error) {
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+target, nil)
	if err == nil {
		err = req.Write(conn)
	}
	if err != nil {
		return nil, err
	}
	return http.ReadResponse(bufio.NewReader(conn), req)
}
