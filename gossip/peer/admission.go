package peer

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"resilver/watchdog/model"
)

// Membership decides whether a node with a valid certificate is admitted. The certificate alone proves only that the
// node was meant to be admitted at some time.
type Membership interface {
	// CheckRevoked returns an error if the node's certificate that was issued at the given time has been revoked.
	CheckRevoked(node string, issued time.Time) error
	// IsMember reports whether the node belongs to the cluster.
	IsMember(node string) bool
}

// nonMemberPaths are all that a node may request before it is a member. It needs them to join, and to learn beforehand
// whether this node is the primary. [Handlers.State] must reveal no more than that to a non-member.
var nonMemberPaths = []string{leasePath, statePath, secretsPath}

// arbiterPaths are all that an arbiter may request. None of them returns rows, schemas or passwords, beyond the errors
// that gossip quotes too. A new route is closed to arbiters until it is listed here.
var arbiterPaths = []string{"/", leasePath, secretsPath, peerCheckPath, configPath, notificationsPath, reportPath}

// votingPaths are what an arbiter serves in addition to arbiterPaths. The other fields of its [Handlers] may be nil.
var votingPaths = []string{statePath, renewPath, failoverStatusPath, reconcilePath}

var errArbiter = errors.New("is an arbiter, which has no access to data or passwords")

// isServedByArbiters reports whether an arbiter, which has no mysqld, answers requests for this path of the peer API.
func isServedByArbiters(path string) bool {
	return slices.Contains(arbiterPaths, path) || slices.Contains(votingPaths, path)
}

// filterArbiterResponse returns the part of an arbiter's response body that may be trusted, or an error if arbiters do
// not serve the path. An arbiter has no mysqld. Of its response to a state request, only the epoch (version) of the
// primary record is kept. With a full response, a malicious arbiter could report an address at which replicas would log
// in with their password. Other responses are returned unchanged.
func filterArbiterResponse(node, path string, body []byte) ([]byte, error) {
	if !isServedByArbiters(path) {
		return nil, fmt.Errorf("%s %w", node, errArbiter)
	}
	if path != statePath {
		return body, nil
	}

	var reported, kept model.PeerState
	if err := json.Unmarshal(body, &reported); err != nil {
		return nil, err
	}
	kept.Report.Epoch = reported.Report.Epoch
	return json.Marshal(kept)
}

// SetMembership sets the object that tells which nodes are cluster members and which certificates are revoked. Until it
// is called, the port admits no node.
func (p *Port) SetMembership(membership Membership) { p.membership.Store(&membership) }

// certHolder is the node at the other end of a connection, as its certificate identifies it.
type certHolder struct {
	node          string
	arbiter       bool
	issuedAt      time.Time
	caFingerprint string // of the CA that signed the certificate
}

// checkAdmission returns an error if the remote node's certificate is revoked, or if the node is not a member and
// allowNonMember is false.
func (p *Port) checkAdmission(remote certHolder, allowNonMember bool) error {
	membership := p.membership.Load()
	if membership == nil {
		return errNotReady
	}

	if err := (*membership).CheckRevoked(remote.node, remote.issuedAt); err != nil {
		return err
	}
	if !allowNonMember && !(*membership).IsMember(remote.node) {
		return fmt.Errorf("%s %w: start its sidecar, which joins automatically", remote.node, model.ErrNotMember)
	}
	return nil
}

// requireMembership wraps an HTTP handler in the peer API's access control. It refuses revoked certificates. A caller
// that is not a cluster member may use only nonMemberPaths, and an arbiter (a node without mysqld) only arbiterPaths.
// If this node is an arbiter, it also refuses the requests that need a mysqld.
func (p *Port) requireMembership(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller := callerOf(r)
		path := r.URL.Path

		allowNonMember := slices.Contains(nonMemberPaths, path)
		if err := p.checkAdmission(caller, allowNonMember); err != nil {
			w.Header().Set("Connection", "close") // the caller's next connection may present a new certificate
			p.api.writeError(w, r, err)
			return
		}

		if caller.arbiter && !slices.Contains(arbiterPaths, path) {
			p.api.writeError(w, r, fmt.Errorf("%s %w", caller.node, errArbiter))
			return
		}
		if p.opts.Arbiter && !isServedByArbiters(path) {
			p.api.writeError(w, r, fmt.Errorf("%s %w", p.opts.Node, errArbiter))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// identifyPeer returns the remote node as its certificate identifies it after the TLS handshake. If the certificate is
// untrusted or revoked, it returns that identity together with an error. Otherwise it records when the certificate
// expires. It also stores both nodes' identities in the underlying connection. That connection uses them to fail every
// read and write once the remote node's CA is no longer trusted.
func (p *Port) identifyPeer(conn *tls.Conn) (certHolder, error) {
	chain := conn.ConnectionState().PeerCertificates
	cert := chain[0]
	_, roots := p.identity.current()
	caFingerprint, chainErr := verifyChain(chain, roots, x509.ExtKeyUsageAny)
	_, node, nameErr := certNames(cert)

	remote := certHolder{
		node:          node,
		arbiter:       isArbiter(cert),
		issuedAt:      issuedAt(cert),
		caFingerprint: caFingerprint,
	}
	underlying := underlyingConn(conn)
	underlying.remote = remote
	underlying.local = p.identity

	if err := cmp.Or(chainErr, nameErr); err != nil {
		return remote, err
	}
	if membership := p.membership.Load(); membership != nil {
		if err := (*membership).CheckRevoked(remote.node, remote.issuedAt); err != nil {
			return remote, err
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.certExpiries[remote.node] = cert.NotAfter
	return remote, nil
}
