package peer

import (
	"cmp"
	"context"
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

// Membership judges nodes whose certificates are good: a good one alone says only that
// its node was once meant to be let in.
type Membership interface {
	// CheckRevoked says why a certificate that was issued at that time counts no more; nil
	// where it does.
	CheckRevoked(node string, issued time.Time) error
	// IsMember says whether the node belongs to the cluster.
	IsMember(node string) bool
}

// The paths for nodes that are no members yet, beside secretsPath: to join, and to learn before
// that whether this node is the primary. State has to tell them no more.
const (
	leasePath = "/v1/lease"
	statePath = "/v1/state"
)

const configPath = "/v1/config"

// arbiterPaths are all that an arbiter may request. None of them returns rows, schemas or passwords, and a new route
// is closed to arbiters until it is listed here.
var arbiterPaths = []string{"/", leasePath, secretsPath, peerCheckPath, configPath, notificationsPath}

// votingPaths are what an arbiter serves in addition to arbiterPaths. The other fields of its [Handlers] may be nil.
var votingPaths = []string{statePath, renewPath, failoverStatusPath, reconcilePath}

var errArbiter = errors.New("is an arbiter, which has no access to data or passwords")

func isServedByArbiters(path string) bool {
	return slices.Contains(arbiterPaths, path) || slices.Contains(votingPaths, path)
}

// filterArbiterResponse keeps only what an arbiter can know. It has no mysqld, so its state is reduced to the epoch
// of the primary record. Otherwise it could report an address at which replicas would log in with their password.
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

// SetMembership lets others in, as far as s does; before it nobody is.
func (p *Port) SetMembership(s Membership) { p.membership.Store(&s) }

// certHolder is who has shown a certificate.
type certHolder struct {
	node          string
	arbiter       bool
	issuedAt      time.Time
	caFingerprint string // the fingerprint of the one that vouches for it
}

// checkAdmission says why a node may not come in, or may only ask to join.
func (p *Port) checkAdmission(who certHolder, joins bool) error {
	membership := p.membership.Load()
	if membership == nil {
		return errNotReady
	}
	if err := (*membership).CheckRevoked(who.node, who.issuedAt); err != nil {
		return err
	}
	if !joins && !(*membership).IsMember(who.node) {
		return fmt.Errorf("%s %w: start its sidecar, which joins automatically", who.node, model.ErrNotMember)
	}
	return nil
}

// requireMembership lets only members through to h, and others to their few questions.
func (p *Port) requireMembership(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, _ := r.Context().Value(callerKey{}).(certHolder)
		if err := p.checkAdmission(who, r.URL.Path == leasePath || r.URL.Path == statePath || r.URL.Path == secretsPath); err != nil {
			w.Header().Set("Connection", "close") // the next may show a new certificate
			p.api.writeError(w, r, err)
			return
		}
		if who.arbiter && !slices.Contains(arbiterPaths, r.URL.Path) {
			p.api.writeError(w, r, fmt.Errorf("%s %w", who.node, errArbiter))
			return
		}
		if p.opts.Arbiter && !isServedByArbiters(r.URL.Path) {
			p.api.writeError(w, r, fmt.Errorf("%s %w", p.opts.Node, errArbiter))
			return
		}
		h.ServeHTTP(w, r)
	})
}

// identifyPeer notes the certificate of a node, and refuses one that counts no more. The connection lasts
// no longer than the trust in its authority.
func (p *Port) identifyPeer(conn *tls.Conn) (certHolder, error) {
	chain := conn.ConnectionState().PeerCertificates
	cert := chain[0]
	_, roots := p.identity.current()
	authority, untrusted := verifyChain(chain, roots, x509.ExtKeyUsageAny)
	_, node, err := certNames(cert)
	who := certHolder{node: node, arbiter: isArbiter(cert), issuedAt: issuedAt(cert), caFingerprint: authority}
	underlyingConn(conn).remote, underlyingConn(conn).local = who, p.identity
	if err := cmp.Or(untrusted, err); err != nil {
		return who, err
	}
	if membership := p.membership.Load(); membership != nil {
		if err := (*membership).CheckRevoked(who.node, who.issuedAt); err != nil {
			return who, err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.certExpiries[who.node] = cert.NotAfter
	return who, nil
}

// ReloadCertificates puts changed certificates in force now, and not with the next connection.
func (p *Port) ReloadCertificates() { p.identity.current() }

// CertificateExpiry is until when the certificate of a node is good: of one that answers
// as it is now, else as it was last seen; zero where it was not since this one started.
func (p *Port) CertificateExpiry(ctx context.Context, node string) time.Time {
	if node == p.opts.Node {
		p.ReloadCertificates()
		return p.Expiry().Earliest()
	}
	if address := p.opts.Nodes()[node]; address != "" {
		if conn, err := p.dial(ctx, protoPeer, address, node); err == nil {
			_ = closeSocket(conn)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.certExpiries[node]
}

// ExpiringBefore are those of these nodes whose certificates are known to end before a time. One that
// seems to is looked at again: a connection outlasts the certificate with which it began.
func (p *Port) ExpiringBefore(ctx context.Context, nodes []string, before time.Time) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		p.mu.Lock()
		seen := p.certExpiries[node]
		p.mu.Unlock()
		lasts := node != p.opts.Node && (seen.IsZero() || seen.After(before))
		return lasts || p.CertificateExpiry(ctx, node).After(before)
	})
}
