package preflight

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// x509Server is a source whose account has REQUIRE X509.
type x509Server struct{ oneAccountServer }

func (s x509Server) TryLogin(ctx context.Context, c mysql.SourceConfig) error {
	if c.TLSCert == "" {
		return mysql.ErrLoginRefused
	}
	return s.oneAccountServer.TryLogin(ctx, c)
}

func TestNextSourceUsesConfiguredTLSFiles(t *testing.T) {
	primary, view := afterFailover()
	file := filepath.Join(t.TempDir(), "db1.pem")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	own := model.SourceTLS{TLS: true, TLSCert: file, TLSKey: file}
	theirs := model.SourceTLS{TLS: true, TLSCert: "/nowhere/db4.pem", TLSKey: "/nowhere/db4.pem"}
	verified := model.SourceTLS{TLS: true, TLSVerify: true, TLSCA: "/nowhere/ca.pem"}
	pair, mistyped := TLSFiles{Cert: file, Key: file}, TLSFiles{Cert: file, Key: "/nowhere/db1.key"}

	for name, c := range map[string]struct {
		files              TLSFiles
		stored, peer, want model.SourceTLS
		fails              string
	}{
		"first primary":       {files: pair, peer: theirs, want: own},
		"no replica uses TLS": {files: pair, want: own},
		"replica":             {files: pair, stored: theirs, peer: theirs, want: own},
		"own CA path": {files: TLSFiles{CA: file, Cert: file, Key: file}, peer: verified,
			want: model.SourceTLS{TLS: true, TLSVerify: true, TLSCA: file, TLSCert: file, TLSKey: file}},
		"CA is missing":        {files: pair, peer: verified, fails: "mysql.replication.tls.ca"},
		"not configured":       {peer: theirs, fails: "db1 has none: set mysql.replication.tls.cert"},
		"mistyped":             {files: mistyped, peer: theirs, fails: "/nowhere/db1.key does not exist on db1"},
		"mistyped, but stored": {files: mistyped, stored: own, peer: theirs, want: own},
		"no node has one":      {fails: "set mysql.replication ("},
	} {
		server := x509Server{oneAccountServer{user: "peer", password: "3", stored: mysql.SourceConfig{SourceTLS: c.stored}}}
		o := &Options{
			Instance: mysqld.Instance{Server: server, LastSeenReader: lastSeenTLS{}},
			Node:     "db1", User: "peer", Password: fixedPassword("3"), TLS: c.files,
			FetchAccount: func(context.Context, string) (model.ReplicationAccount, error) {
				return model.ReplicationAccount{User: "peer", Password: "3", TLS: &c.peer}, nil
			},
		}
		var self state.Observation
		if c.stored.TLS {
			self.Sources = make([]state.SourceStatus, 1)
		}

		got, err := o.NextSource(t.Context(), self, primary, view)
		switch {
		case c.fails == "" && (err != nil || got.SourceTLS != c.want):
			t.Errorf("%s: %+v, %v", name, got.SourceTLS, err)
		case c.fails != "" && (!errors.Is(err, errNoAccount) || !strings.Contains(err.Error(), c.fails)):
			t.Errorf("%s: %v, want %q", name, err, c.fails)
		}
	}
}
