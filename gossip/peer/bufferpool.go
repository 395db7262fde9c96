package peer

import (
	"context"
	"fmt"
	"net"
	"net/http"
)

var bufferPoolStream = streamKind{path: "/v1/buffer-pool", protocol: "resilver-buffer-pool/1", ackTimeout: tunnelAckTimeout,
	admit: func(ctx context.Context, h *Handlers, _ *http.Request, lease TunnelRequest) (Serve, error) {
		return h.BufferPoolDump(ctx, lease)
	}}

// BufferPoolDump asks the named node for the stream of its buffer pool dump. Its errors and its connection are those
// of Tunnel. Older releases lack the route.
func (c *Client) BufferPoolDump(ctx context.Context, node, clusterID string, token uint64) (net.Conn, error) {
	conn, err := c.openStream(ctx, node, bufferPoolStream, leaseHeaders(clusterID, token))
	if err != nil {
		return nil, fmt.Errorf("ask %s for its buffer pool dump: %w", node, err)
	}
	return conn, nil
}
