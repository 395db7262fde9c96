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

const secretsPath = "/v1/secrets"

// secretsFor answers a query for this node's secrets. An arbiter does not get the fingerprint of a custom replication
// password, from which it could guess a weak one.
func secretsFor(h *Handlers, r *http.Request) model.Secrets {
	secrets := h.Secrets()
	if who, _ := r.Context().Value(callerKey{}).(certHolder); who.arbiter {
		secrets.Password = ""
	}
	return secrets
}

// SecretsResult is what the sidecar at an address has shown of its secrets.
type SecretsResult struct {
	// Node is whom its certificate names; empty where none of this cluster's name was shown.
	Node string
	// Arbiter is true if that certificate is an arbiter's.
	Arbiter bool
	// CAFingerprint is the fingerprint of the one that vouches for it. Empty: none that is trusted
	// here does, and the name is a mere claim.
	CAFingerprint string
	// Reported is nil where it refuses this node's certificate, or does not know the question.
	Reported *model.Secrets
}

// Secrets asks whoever is at a peer address. That takes a new connection: its certificate says
// which secret it uses now, also where it lets this node in no further.
func (c *Client) Secrets(ctx context.Context, address string) SecretsResult {
	conn, err := c.port.dial(ctx, protoPeer, address, "")
	if unknown, is := errors.AsType[x509.UnknownAuthorityError](err); is {
		if cluster, node, _ := certNames(unknown.Cert); cluster == c.port.opts.Cluster && CheckName("node", node) == nil {
			return SecretsResult{Node: node, Arbiter: isArbiter(unknown.Cert)}
		}
	}
	if err != nil {
		return SecretsResult{}
	}
	defer func() { _ = conn.Close() }()
	other := underlyingConn(conn).remote
	shown := SecretsResult{Node: other.node, Arbiter: other.arbiter, CAFingerprint: other.caFingerprint}
	resp, err := sendSingleRequest(ctx, conn, http.MethodGet, other.node+secretsPath)
	if err != nil {
		return shown
	}
	defer func() { _ = resp.Body.Close() }()
	var says model.Secrets
	if resp.StatusCode == http.StatusOK && json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&says) == nil && len(says.Valid) > 0 {
		shown.Reported = &says
	}
	return shown
}
