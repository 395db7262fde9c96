package preflight

import (
	"fmt"
	"slices"

	"resilver/watchdog/model"
)

// TLSFiles are the paths in the configuration key mysql.replication.tls. Each may be empty.
type TLSFiles struct{ CA, Cert, Key string }

// applyTo returns tls with these files in place of its own, and turns TLS on for them. A file that does not exist is
// ignored, so that a typing error cannot break settings that work.
func (f TLSFiles) applyTo(tls model.SourceTLS) model.SourceTLS {
	if f.CA != "" && firstMissingFile("", f.CA) == "" {
		tls.TLS, tls.TLSCA, tls.TLSCAPath = true, f.CA, ""
	}
	if f.Cert != "" && firstMissingFile("", f.Cert, f.Key) == "" {
		tls.TLS, tls.TLSCert, tls.TLSKey = true, f.Cert, f.Key
	}
	return tls
}

// noCertificateError is a refused login that lacked a client certificate, although the cluster uses them. A server
// refuses that with the same error as a wrong password.
type noCertificateError struct {
	node        string
	missingFile string // of those in mysql.replication.tls
	refused     error
}

func (e *noCertificateError) Error() string {
	cause := "the other replicas log in with a client certificate, and " + e.node + " has none"
	if e.missingFile != "" {
		cause = e.missingFile + " does not exist on " + e.node
	}
	return fmt.Sprintf("%s: %s (%v)", cause, model.ClientCertificateFix(e.node), e.refused)
}

func (e *noCertificateError) Unwrap() []error { return []error{errNoAccount, e.refused} }

// explainRefusal returns a noCertificateError if that is the likely cause of the choice's refusals, and otherwise nil.
func (o *Options) explainRefusal(choice *accountChoice, others replicaAccounts) error {
	if choice.refused == nil || choice.source.TLSCert != "" {
		return nil
	}

	missingFile := firstMissingFile("", o.TLS.Cert, o.TLS.Key)
	hasCertificate := func(a model.ReplicationAccount) bool { return a.TLS != nil && a.TLS.TLS && a.TLS.TLSCert != "" }
	if missingFile == "" && !slices.ContainsFunc(others.reported, hasCertificate) && !hasCertificate(others.promoted) {
		return nil
	}
	return &noCertificateError{node: o.Node, missingFile: missingFile, refused: choice.refused}
}
