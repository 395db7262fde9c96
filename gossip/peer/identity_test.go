package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// tryTLSRequest connects with cfg, sends a request, and returns the first error. In TLS 1.3, the client sees a
// rejection only at its first read, not during the handshake.
func tryTLSRequest(t *testing.T, address string, cfg *tls.Config) error {
	t.Helper()
	raw, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	_ = raw.SetDeadline(time.Now().Add(5 * time.Second))
	conn := tls.Client(raw, cfg)
	if err := conn.Handshake(); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, "GET /v1/state HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

func TestUnauthenticatedClientsAreRefused(t *testing.T) {
	c := newCluster(t, "orders")
	p := c.openPort("db1")
	h := refusingHandlers()
	h.State = func(context.Context, string) (model.PeerState, error) {
		t.Error("a stranger reached the API")
		return model.PeerState{}, nil
	}
	setHandlers(t, p, h)
	layer := p.Raft()
	c.issue("db2")
	own, err := loadIdentity(c.options("db2"))
	if err != nil {
		t.Fatal(err)
	}
	otherCA := newCluster(t, "orders")
	otherCA.issue("db2")
	wrongCA, err := loadIdentity(otherCA.options("db2"))
	if err != nil {
		t.Fatal(err)
	}
	// The right CA has signed this certificate for another cluster, as could happen by mistake.
	foreignCert := certOfOtherCluster(t, c, "payments", "db2")
	good := func(id *identity) *tls.Config {
		cfg := id.clientConfig(protoPeer, "")
		cfg.VerifyConnection = nil
		return cfg
	}
	for name, change := range map[string]func() *tls.Config{
		"wrong CA":       func() *tls.Config { return good(wrongCA) },
		"wrong cluster":  func() *tls.Config { cfg := good(own); cfg.Certificates = foreignCert; return cfg },
		"no ALPN":        func() *tls.Config { cfg := good(own); cfg.NextProtos = nil; return cfg },
		"other ALPN":     func() *tls.Config { cfg := good(own); cfg.NextProtos = []string{"h2"}; return cfg },
		"no certificate": func() *tls.Config { cfg := good(own); cfg.Certificates = nil; return cfg },
		"TLS 1.2": func() *tls.Config {
			cfg := good(own)
			cfg.MinVersion, cfg.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
			return cfg
		},
	} {
		err := tryTLSRequest(t, p.Address(), change())
		if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: %v", name, err)
		}
	}
	select {
	case <-layer.conns:
		t.Error("a stranger reached raft")
	default:
	}
	// Conversely, the client refuses a server of another CA or cluster.
	q := otherCA.openPort("db3")
	c.setAddress("db3", q.Address())
	if _, err := p.Client().State(testContext(t), "db3"); err == nil {
		t.Error("the client took a server of another CA")
	}
}

// certOfOtherCluster returns a certificate that is signed by c's CA, but names another cluster.
func certOfOtherCluster(t *testing.T, c *cluster, name, node string) []tls.Certificate {
	t.Helper()
	ca, err := loadCA(c.ca, c.name)
	if err != nil {
		t.Fatal(err)
	}
	template, err := newCertTemplate(node, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	template.URIs = append(template.URIs, nameURI(name, node))
	pair, err := signCertificate(template, ca, nil)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.cert, pair.key)
	if err != nil {
		t.Fatal(err)
	}
	return []tls.Certificate{cert}
}

// A node that responds at another node's address is not mistaken for that node.
func TestNameMismatchRefused(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	setHandlers(t, b, refusingHandlers())
	c.setAddress("db3", b.Address())
	c.setAddress("db2", "127.0.0.1:1")
	var wrong *NameError
	if _, err := a.Client().State(testContext(t), "db3"); !errors.As(err, &wrong) || wrong.Got != "db2" {
		t.Errorf("state: %v", err)
	}
	if _, err := a.Client().Tunnel(testContext(t), "db3", "c", 1); !errors.As(err, &wrong) {
		t.Errorf("tunnel: %v", err)
	}
	if _, err := a.Client().CallConsensus(testContext(t), b.Address(), nil); !errors.As(err, &wrong) {
		t.Errorf("call: %v", err)
	}
	if _, err := a.Raft().Dial(raft.ServerAddress(b.Address()), time.Second); !errors.As(err, &wrong) {
		t.Errorf("raft: %v", err)
	}
}

func TestListenRejectsInvalidOptions(t *testing.T) {
	c := newCluster(t, "orders")
	c.issue("db1")
	for name, change := range map[string]func(*Options){
		"another node's certificate":    func(o *Options) { o.Node = "db2" },
		"another cluster's certificate": func(o *Options) { o.Cluster = "payments" },
		"missing file":                  func(o *Options) { o.KeyFile += ".gone" },
		"readable key": func(o *Options) {
			text, err := os.ReadFile(o.KeyFile)
			if err != nil {
				t.Fatal(err)
			}
			o.KeyFile = filepath.Join(t.TempDir(), "key")
			if err := os.WriteFile(o.KeyFile, text, 0o644); err != nil {
				t.Fatal(err)
			}
		},
		"another CA": func(o *Options) {
			dir := t.TempDir()
			if err := InitCA(dir, "orders"); err != nil {
				t.Fatal(err)
			}
			o.CAFile = filepath.Join(dir, CACertFile)
		},
		"nothing to advertise": func(o *Options) { o.Address = "0.0.0.0:0" },
		"no nodes":             func(o *Options) { o.Nodes = nil },
	} {
		o := c.options("db1")
		change(&o)
		if p, err := Listen(o); err == nil {
			t.Errorf("%s: accepted", name)
			_ = p.Close()
		}
	}
}

// Changed certificates are reloaded, but only once the key and the certificate match.
func TestCertificateReload(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	setHandlers(t, b, refusingHandlers())
	shown := func() string {
		conn, err := a.dial(testContext(t), protoPeer, b.Address(), "db2")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		return conn.ConnectionState().PeerCertificates[0].SerialNumber.Text(16)
	}
	first := shown()
	next := t.TempDir()
	if err := Issue(c.ca, next, "orders", "db2", nil, time.Hour); err != nil {
		t.Fatal(err)
	}
	info, err := ReadCertInfo(filepath.Join(next, "db2.crt"))
	if err != nil {
		t.Fatal(err)
	}
	replace := func(name string) {
		if err := os.Rename(filepath.Join(next, name), filepath.Join(c.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	replace("db2.key")
	if got := shown(); got != first {
		t.Errorf("with a new key beside the old certificate: %s", got)
	}
	replace("db2.crt")
	if got := shown(); got != info.Serial || got == first {
		t.Errorf("serial %s, want %s", got, info.Serial)
	}
}

// Connections with a certificate of the removed CA fail, whichever side has dialled. Those of the remaining CA keep
// working.
func TestRemovingCABreaksItsConnections(t *testing.T) {
	kept, old := newCluster(t, "orders"), newCluster(t, "orders")
	own, member, thief := kept.openPort("db1"), kept.openPort("db2"), old.openPort("db3")
	trust := func(by *cluster, in ...*cluster) {
		var all []byte
		for _, c := range in {
			text, err := os.ReadFile(filepath.Join(c.ca, CACertFile))
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, text...)
		}
		if err := os.WriteFile(filepath.Join(by.dir, CACertFile), all, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	trust(kept, kept, old)
	trust(old, kept, old)
	var ways [][2]net.Conn // from, to
	for _, ends := range [][2]*Port{{own, member}, {own, thief}, {thief, own}} {
		near, err := ends[0].Raft().Dial(raft.ServerAddress(ends[1].Address()), 5*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		far, err := ends[1].Raft().Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = errors.Join(near.Close(), far.Close()) })
		ways = append(ways, [2]net.Conn{near, far}, [2]net.Conn{far, near})
	}
	trust(kept, kept)
	own.ReloadCertificates()
	for i, way := range ways {
		_, err := way[0].Write([]byte{1})
		if err == nil {
			_, err = way[1].Read(make([]byte, 1))
		}
		if errors.Is(err, errCANotTrusted) != (i >= 2) || i < 2 && err != nil {
			t.Errorf("way %d: %v", i, err)
		}
	}
}
