package peer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/model"
)

var _ model.Peers = (*Client)(nil)

// Client sends requests to the peer ports of other sidecars. It applies a timeout to them, even if the caller's context
// has no deadline.
type Client struct {
	port   *Port
	byNode *http.Client // for URLs whose host is a node's name
	byAddr *http.Client // for URLs whose host is a peer address
	// lastResolved holds the ip:port that each URL host had at its last request.
	lastResolved sync.Map
}

// newClient returns a client for the peer API that connects through p. It has two HTTP clients. byNode takes a node
// name as the URL's host, and byAddr takes a host:port.
func newClient(p *Port) *Client {
	c := &Client{port: p}
	c.byNode = newHTTPClient(func(ctx context.Context, host string) (net.Conn, error) {
		node := strings.TrimSuffix(host, ":80") // net/http appends the default port
		address, err := c.addressOf(node)
		if err != nil {
			return nil, err
		}
		return p.dialForRequests(ctx, address, node)
	})
	c.byAddr = newHTTPClient(func(ctx context.Context, address string) (net.Conn, error) {
		return p.dialForRequests(ctx, address, "")
	})
	return c
}

// dialForRequests opens a connection to the peer API for net/http. The connection fails if sent data goes
// unacknowledged for requestAckTimeout.
func (p *Port) dialForRequests(ctx context.Context, address, node string) (net.Conn, error) {
	conn, err := p.dial(ctx, protoPeer, address, node)
	if err != nil {
		return nil, err
	}
	setAckTimeout(underlyingConn(conn).Conn, requestAckTimeout)
	return conn, nil
}

// newHTTPClient returns an HTTP client that gets its connections from dial, and follows no redirects.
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

// addressOf returns a node's peer address. If there is none, the error says whether the node is down or unknown.
func (c *Client) addressOf(node string) (string, error) {
	if address := c.port.opts.Nodes()[node]; address != "" {
		return address, nil
	}

	if downSince := c.port.opts.DownSince; downSince != nil {
		if since := downSince(node); !since.IsZero() {
			return "", fmt.Errorf("%s has been unreachable by gossip since %s", node, since)
		}
	}
	return "", fmt.Errorf("node %q is not a known gossip member", node)
}

// CallConsensus sends an opaque request of package consensus to the node at a peer address. The request may arrive twice, so its
// body must carry a request id. After an error, it is unknown whether the request took effect.
func (c *Client) CallConsensus(ctx context.Context, peerAddress string, body []byte) ([]byte, error) {
	response, err := c.do(ctx, c.byAddr, http.MethodPost, peerAddress, leasePath, body)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w", peerAddress, err)
	}
	return response, nil
}

// do sends one request to the peer API, and returns the body of the response. Any status other than 200 is returned as
// a [*RemoteError].
func (c *Client) do(ctx context.Context, client *http.Client, method, host, path string, body []byte) ([]byte, error) {
	response, _, err := c.doWithHeader(ctx, client, method, host, path, body)
	return response, err
}

// doWithHeader is like do, and also returns the header of the response.
func (c *Client) doWithHeader(
	ctx context.Context, client *http.Client, method, host, path string, body []byte,
) ([]byte, http.Header, error) {
	c.closeIdleIfMoved(host)

	timeout, maxBytes := responseLimits(path)
	ctx, cancel := context.WithTimeout(ctx, timeout+5*time.Second)
	defer cancel()
	stopWatchingPort := context.AfterFunc(c.port.ctx, cancel)
	defer stopWatchingPort()

	// The connection's certificate identifies the responder. The response itself could claim anything.
	var responder certHolder
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		responder = underlyingConn(info.Conn.(*tls.Conn)).remote // the port dials only TLS connections
	}})

	req, err := http.NewRequestWithContext(ctx, method, "http://"+host+path, bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	// With this header, net/http retries the request if a reused connection turns out to be dead.
	req.Header.Set("Idempotency-Key", "-")

	resp, err := client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, nil, readRemoteError(host, resp)
	}

	response, err := io.ReadAll(io.LimitReader(resp.Body, maxBytes+1))
	if err != nil {
		return nil, nil, fmt.Errorf("read the response: %w", err)
	}
	if int64(len(response)) > maxBytes {
		return nil, nil, fmt.Errorf("response is longer than %d bytes", maxBytes)
	}

	if responder.arbiter {
		response, err = filterArbiterResponse(responder.node, req.URL.Path, response)
	}
	return response, resp.Header, err
}

// closeIdleIfMoved empties the connection pools if host, a node's name or peer address, has a new IP address. A request
// on a connection to the former address would get no answer, and wait for its timeout.
func (c *Client) closeIdleIfMoved(host string) {
	current := c.port.resolve(cmp.Or(c.port.opts.Nodes()[host], host))
	if current == "" {
		return
	}
	if previous, known := c.lastResolved.Swap(host, current); known && previous != current {
		c.closeIdleConnections()
	}
}

func (c *Client) closeIdleConnections() {
	c.byNode.CloseIdleConnections()
	c.byAddr.CloseIdleConnections()
}

// errOlderRelease explains why a sidecar does not have a route. It is only text: decide by [state.NodeView.Protocol].
var errOlderRelease = errors.New("its sidecar runs an older release")

// rpc describes a request of the peer API that has a JSON response.
type rpc[Response any] struct {
	path string
	// purpose completes the prefix of errors, "ask NODE ...".
	purpose string
	// isComplete reports whether a response has the fields that every valid one has. It may be nil.
	isComplete func(Response) bool
}

// call sends the request to the named node: as a GET if args is nil, and otherwise as a POST with args in JSON.
func (r rpc[Response]) call(ctx context.Context, client *Client, node string, args any) (Response, error) {
	response, err := r.roundTrip(ctx, client, node, args)
	if remote, ok := errors.AsType[*RemoteError](err); ok && remote.Status == http.StatusNotFound {
		err = errOlderRelease
	}
	if err != nil {
		var zero Response
		return zero, fmt.Errorf("ask %s %s: %w", node, r.purpose, err)
	}
	return response, nil
}

// roundTrip encodes args, sends the request, and decodes and checks the response.
func (r rpc[Response]) roundTrip(ctx context.Context, client *Client, node string, args any) (Response, error) {
	var response Response

	method := http.MethodGet
	var requestBody []byte
	if args != nil {
		encoded, err := json.Marshal(args)
		if err != nil {
			return response, err
		}
		method = http.MethodPost
		requestBody = encoded
	}

	responseBody, err := client.do(ctx, client.byNode, method, node, r.path, requestBody)
	if err != nil {
		return response, err
	}

	if err := json.Unmarshal(responseBody, &response); err != nil {
		return response, err
	}
	if r.isComplete != nil && !r.isComplete(response) {
		return response, errors.New("the response is incomplete")
	}
	return response, nil
}
