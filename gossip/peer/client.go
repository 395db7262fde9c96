package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"time"

	"resilver/watchdog/model"
)

var _ model.Peers = (*Client)(nil)

// Client asks other sidecars over their ports. Every request without a
// deadline of its own gets one.
type Client struct {
	port   *Port
	byNode *http.Client // the host of a URL is a node's name
	byAddr *http.Client // the host of a URL is a peer address
}

func newClient(p *Port) *Client {
	c := &Client{port: p}
	c.byNode = newHTTPClient(func(ctx context.Context, host string) (net.Conn, error) {
		node := strings.TrimSuffix(host, ":80")
		address, err := c.addressOf(node)
		if err != nil {
			return nil, err
		}
		return asRequestConn(p.dial(ctx, protoPeer, address, node))
	})
	c.byAddr = newHTTPClient(func(ctx context.Context, host string) (net.Conn, error) {
		return asRequestConn(p.dial(ctx, protoPeer, host, ""))
	})
	return c
}

// asRequestConn turns a nil *tls.Conn into a nil net.Conn.
func asRequestConn(c *tls.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	setAckTimeout(underlyingConn(c).Conn, requestAckTimeout)
	return c, nil
}

func newHTTPClient(dial func(ctx context.Context, host string) (net.Conn, error)) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext:            func(ctx context.Context, _, host string) (net.Conn, error) { return dial(ctx, host) },
			MaxIdleConnsPerHost:    2,
			IdleConnTimeout:        30 * time.Second,
			MaxResponseHeaderBytes: 16 << 10,
			DisableCompression:     true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// addressOf is the peer address of a node.
func (c *Client) addressOf(node string) (string, error) {
	if address := c.port.opts.Nodes()[node]; address != "" {
		return address, nil
	}
	if gone := c.port.opts.DownSince; gone != nil {
		if since := gone(node); !since.IsZero() {
			return "", fmt.Errorf("%s has been unreachable by gossip since %s", node, since)
		}
	}
	return "", fmt.Errorf("node %q is not a known gossip member", node)
}

// Call sends a request of the lease's own protocol to the node at a peer
// address. It may arrive twice, so its body must carry a request id; after an
// error its outcome is unknown.
func (c *Client) Call(ctx context.Context, peerAddress string, body []byte) ([]byte, error) {
	out, err := c.do(ctx, c.byAddr, http.MethodPost, peerAddress, "/v1/lease", body)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w", peerAddress, err)
	}
	return out, nil
}

func (c *Client) do(ctx context.Context, client *http.Client, method, host, path string, body []byte) ([]byte, error) {
	limit, most := responseLimits(path)
	ctx, cancel := context.WithTimeout(ctx, limit+5*time.Second)
	defer cancel()
	defer context.AfterFunc(c.port.ctx, cancel)()

	// The connection's certificate says who responds. The response itself could claim anything.
	var responder certHolder
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		responder = underlyingConn(info.Conn.(*tls.Conn)).remote // the port dials no other kind
	}})

	req, err := http.NewRequestWithContext(ctx, method, "http://"+host+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// Lets net/http send it again where a kept connection turns out dead.
	req.Header.Set("Idempotency-Key", "-")
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, readRemoteError(host, resp)
	}
	out, err := io.ReadAll(io.LimitReader(resp.Body, most+1))
	if err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}
	if int64(len(out)) > most {
		return nil, fmt.Errorf("response is longer than %d bytes", most)
	}
	if responder.arbiter {
		return filterArbiterResponse(responder.node, req.URL.Path, out)
	}
	return out, nil
}

func (c *Client) closeIdleConnections() {
	c.byNode.CloseIdleConnections()
	c.byAddr.CloseIdleConnections()
}
