package peer

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"resilver/watchdog/model"
)

// secretsFor returns the response that tells the sender of r which cluster secrets this node accepts and uses. Its
// Password field holds the fingerprint of a custom replication password. That field is cleared if the sender is an
// arbiter (a node without mysqld). An arbiter must not learn the password, and could guess a weak password from its
// fingerprint.
func secretsFor(h *Handlers, r *http.Request) model.Secrets {
	secrets := h.Secrets()
	if callerOf(r).arbiter {
		secrets.Password = ""
	}
	return secrets
}

// SecretsResult is what another sidecar has revealed about its cluster secrets, by its certificate and its response.
type SecretsResult struct {
	// Node is the name in the certificate. It is empty if no certificate with this cluster's name was presented.
	Node string
	// Arbiter is true if that certificate is an arbiter's.
	Arbiter bool
	// CAFingerprint identifies the CA that signed the certificate. It is empty if this node does not trust that CA, in
	// which case Node is unverified.
	CAFingerprint string
	// Reported is nil if the sidecar refuses this node's certificate, or does not have the route.
	Reported *model.Secrets
}

// Secrets asks the sidecar at a peer address which cluster secrets it has. A cluster secret is the value from which
// sidecars derive their keys and their CA. So the CA of the sidecar's certificate shows which secret it uses now, even
// if the sidecar then refuses this node. The method opens a new connection in order to see that certificate. It returns
// no error: whatever it cannot learn is left empty in the result.
func (c *Client) Secrets(ctx context.Context, address string) SecretsResult {
	conn, err := c.port.dial(ctx, protoPeer, address, "")
	if untrusted, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		cluster, node, _ := certNames(untrusted.Cert)
		if cluster == c.port.opts.Cluster && CheckName("node", node) == nil {
			return SecretsResult{Node: node, Arbiter: isArbiter(untrusted.Cert)}
		}
	}
	if err != nil {
		return SecretsResult{}
	}
	defer func() { _ = conn.Close() }()

	remote := underlyingConn(conn).remote
	result := SecretsResult{Node: remote.node, Arbiter: remote.arbiter, CAFingerprint: remote.caFingerprint}

	resp, err := sendSingleRequest(ctx, conn, http.MethodGet, remote.node+secretsPath)
	if err != nil {
		return result
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return result
	}

	var reported model.Secrets
	err = json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&reported)
	if err == nil && len(reported.Valid) > 0 {
		result.Reported = &reported
	}
	return result
}
