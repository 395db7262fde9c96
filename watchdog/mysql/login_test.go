package mysql

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/testport"
)

// checkLogin calls TryLogin and checks the result against want: "" for success, "?" for any error but a refusal,
// "server" for ErrLoginUntested, and otherwise a text that the refusal must contain.
func (p *pair) checkLogin(t *testing.T, name string, c SourceConfig, want string) {
	t.Helper()
	err := TryLogin(t.Context(), c)
	t.Logf("%s: %v", name, err)
	refused := errors.Is(err, ErrLoginRefused)
	switch want {
	case "":
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	case "?":
		if err == nil || refused {
			t.Errorf("%s: nothing can be known: %v", name, err)
		}
	case "server":
		if !errors.Is(err, ErrLoginUntested) || IsUnreachable(err) {
			t.Errorf("%s: only the server can try it: %v", name, err)
		}
	default:
		if !refused || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want a refusal that says %q", name, err, want)
		}
	}
	if err != nil && (strings.Contains(err.Error(), c.Password.Reveal()) || strings.Contains(err.Error(), "\n")) {
		t.Errorf("%s: the password shows, or it is no line: %v", name, err)
	}
}

func TestTryLogin(t *testing.T) {
	waitHealthy(t)
	// Another account's login fills the source's cache; this one's is cold.
	lab.source.mustExec(t, "CREATE USER cold@'%' IDENTIFIED BY 'cold-pw'", "GRANT REPLICATION SLAVE ON *.* TO cold@'%'")
	defer lab.source.mustExec(t, "DROP USER cold@'%'")
	c := SourceConfig{Host: "127.0.0.1", Port: lab.source.port, User: "cold", Password: pw("cold-pw")}
	for i := range 12 { // a third of the unknown accounts is asked for sha256_password
		if err := TryLogin(t.Context(), SourceConfig{Host: c.Host, Port: c.Port, User: fmt.Sprint("nobody", i)}); !errors.Is(err, ErrLoginRefused) {
			t.Errorf("nobody, as at a knock: %v", err)
		}
	}
	lab.checkLogin(t, "cold cache, neither TLS nor key", c, "requires TLS or GET_SOURCE_PUBLIC_KEY")
	c.PublicKeyPath = "/nowhere/key.pem"
	lab.checkLogin(t, "a key that the server has", c, "?")
	c.PublicKeyPath, c.GetSourcePublicKey = "", true
	lab.checkLogin(t, "with the key", c, "")
	c.GetSourcePublicKey = false
	lab.checkLogin(t, "warm cache", c, "")
	c.Password = pw("not-this")
	lab.checkLogin(t, "warm cache, wrong password", c, "the password is wrong")
	lab.testTryLogin(t, "expired")
	lab.source.mustExec(t, "CREATE ROLE r", "GRANT REPLICATION SLAVE ON *.* TO r", "REVOKE REPLICATION SLAVE ON *.* FROM cold@'%'", "GRANT r TO cold@'%'")
	defer lab.source.mustExec(t, "DROP ROLE r")
	c.Password = pw("cold-pw")
	lab.checkLogin(t, "perhaps by a role", c, "")

	files := certificates(t)
	ca, cert, key := lab.source.queryValue(t, "SELECT @@ssl_ca"), lab.source.queryValue(t, "SELECT @@ssl_cert"), lab.source.queryValue(t, "SELECT @@ssl_key")
	lab.source.mustExec(t, "SET GLOBAL ssl_ca="+quote.Literal(files.ca), "SET GLOBAL ssl_cert="+quote.Literal(files.cert), "SET GLOBAL ssl_key="+quote.Literal(files.key), "ALTER INSTANCE RELOAD TLS")
	c, err := lab.replica.server.SourceConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	lab.testLoginOverTLS(t, lab.source, c, files)
	lab.source.mustExec(t, "SET GLOBAL ssl_ca="+quote.Literal(ca), "SET GLOBAL ssl_cert="+quote.Literal(cert), "SET GLOBAL ssl_key="+quote.Literal(key), "ALTER INSTANCE RELOAD TLS")
	waitHealthy(t)
}

func TestMariaDBTryLogin(t *testing.T) {
	p := mariaPair(t)
	p.testTryLogin(t, "SET PASSWORD")
	p.source.mustExec(t, "REVOKE REPLICATION SLAVE ON *.* FROM repl@'%'", "GRANT REPLICATION SLAVE ON *.* TO PUBLIC")
	c := SourceConfig{Host: "127.0.0.1", Port: p.source.port, User: "repl", Password: pw(replPassword)}
	p.checkLogin(t, "by PUBLIC", c, "")
	c.TLS = true
	c.TLSVerify = true
	if offers, err := OffersTLS(t.Context(), c); err != nil {
		t.Error(err)
	} else if !offers { // before 11.4
		p.checkLogin(t, "TLS configured, the source has none", c, "server")
	}
	c.TLSVerify = false
	p.source.mustExec(t, "REVOKE REPLICATION SLAVE ON *.* FROM PUBLIC", "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	p.waitHealthy(t)

	files := certificates(t)
	n := mariaNode(t, "tls", 7, "ssl_ca="+files.ca, "ssl_cert="+files.cert, "ssl_key="+files.key)
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	n.mustExec(t, "CREATE USER repl@'%' IDENTIFIED BY "+quote.Literal(replPassword), "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	p.testLoginOverTLS(t, n, c, files)
}

// testTryLogin changes the replication account in every way that an operator might. expired is part of the engine's
// message for an expired password.
func (p *pair) testTryLogin(t *testing.T, expired string) {
	p.waitHealthy(t)
	c, err := p.replica.server.SourceConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.Password = pw(replPassword)
	set := "ALTER USER repl@'%' IDENTIFIED BY " + quote.Literal(replPassword)
	p.checkLogin(t, "as the replica does", c, "")
	wrong := c
	wrong.Password = pw("another one")
	p.checkLogin(t, "wrong password", wrong, "1045")
	wrong.User = "nobody"
	p.checkLogin(t, "no such user", wrong, "1045")
	p.source.mustExec(t, "ALTER USER repl@'%' ACCOUNT LOCK")
	p.checkLogin(t, "locked", c, "locked")
	p.source.mustExec(t, "ALTER USER repl@'%' ACCOUNT UNLOCK", "ALTER USER repl@'%' PASSWORD EXPIRE")
	p.checkLogin(t, "expired", c, expired)
	p.source.mustExec(t, set, "REVOKE REPLICATION SLAVE ON *.* FROM repl@'%'", "GRANT SELECT ON t.* TO repl@'%'")
	p.checkLogin(t, "without the right", c, "REPLICATION SLAVE")
	p.source.mustExec(t, "REVOKE SELECT ON t.* FROM repl@'%'", "GRANT ALL ON *.* TO repl@'%'")
	p.checkLogin(t, "all rights", c, "")
	p.source.mustExec(t, "REVOKE ALL ON *.* FROM repl@'%'", "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	p.source.mustExec(t, "RENAME USER repl@'%' TO repl@'192.0.2.1'")
	p.checkLogin(t, "from another host only", c, "refuses")
	p.source.mustExec(t, "RENAME USER repl@'192.0.2.1' TO repl@'%'")
	p.testUnreachableSource(t, c)
	p.testFallbackLogins(t, c)
	p.waitHealthy(t)
}

// testFallbackLogins checks that the replica keeps the first login that the source accepts, or its original one if the
// source accepts none.
func (p *pair) testFallbackLogins(t *testing.T, good SourceConfig) {
	s, ctx := p.replica.server, t.Context()
	c := good
	c.User, c.FallbackLogins = "nobody", []Login{{"repl", pw("another one")}}
	attached := func(user string, want error) {
		t.Helper()
		if err := s.Attach(ctx, c); err != nil {
			t.Fatal(err)
		}
		if err := WaitForReceiverLogin(ctx, s.Observe); !errors.Is(err, want) || sourceOf(t, s).User != user {
			t.Errorf("attached as %s: %v; want %s: %v", sourceOf(t, s).User, err, user, want)
		}
	}
	attached("nobody", ErrLoginRefused)
	c.FallbackLogins = append(c.FallbackLogins, Login{good.User, good.Password}, Login{"later", pw("x")})
	attached("repl", nil)
}

// testUnreachableSource checks that a login which cannot be tried is not reported as refused, and fails within seconds.
func (p *pair) testUnreachableSource(t *testing.T, c SourceConfig) {
	closed, err := net.Listen("tcp", testport.Address(t))
	if err != nil {
		t.Fatal(err)
	}
	port := closed.Addr().(*net.TCPAddr).Port
	silent := c
	silent.Port = port
	began := time.Now()
	if err := TryLogin(t.Context(), silent); !IsUnreachable(err) || errors.Is(err, ErrLoginUntested) {
		t.Errorf("accepts and is silent: %v", err)
	}
	if took := time.Since(began); took > 2*loginTimeout {
		t.Errorf("that took %s", took)
	}
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	if err := TryLogin(t.Context(), silent); !IsUnreachable(err) || errors.Is(err, ErrLoginUntested) {
		t.Errorf("no server listens: %v", err)
	}
	for name, change := range map[string]func(*SourceConfig){
		"by a socket":         func(c *SourceConfig) { c.Host = "localhost" },
		"no such name":        func(c *SourceConfig) { c.Host = "source.invalid" },
		"another network":     func(c *SourceConfig) { c.NetworkNamespace = "ns" },
		"from no address":     func(c *SourceConfig) { c.Bind = "eth0" },
		"ciphers":             func(c *SourceConfig) { c.TLS, c.TLSCipher = true, "ECDHE-RSA-AES128-GCM-SHA256" },
		"a CA of the server":  func(c *SourceConfig) { c.TLS, c.TLSCA = true, "ca.pem" },
		"a CA that is absent": func(c *SourceConfig) { c.TLS, c.TLSCA = true, "/nowhere/ca.pem" },
		"a revocation list":   func(c *SourceConfig) { c.TLS, c.TLSCRL = true, "/nowhere/crl.pem" },
	} {
		c := c
		change(&c)
		p.checkLogin(t, name, c, "?")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := TryLogin(ctx, c); err == nil || errors.Is(err, ErrLoginRefused) {
		t.Errorf("ended: %v", err)
	}
}

// testLoginOverTLS logs in at a source whose certificate is signed by the test's CA.
func (p *pair) testLoginOverTLS(t *testing.T, at *node, c SourceConfig, files tlsFiles) {
	c.Port, c.TLS = at.port, false
	for _, require := range []string{"NONE", "SSL"} {
		at.mustExec(t, "ALTER USER repl@'%' REQUIRE "+require)
		says := ""
		if require == "SSL" {
			says = "1045"
		}
		p.checkLogin(t, "REQUIRE "+require+", without TLS", c, says)
		with := c
		with.TLS = true
		p.checkLogin(t, "REQUIRE "+require+", TLS", with, "")
		with.TLSCA = files.ca
		p.checkLogin(t, "REQUIRE "+require+", its CA", with, "")
		with.TLSVerify = true
		p.checkLogin(t, "REQUIRE "+require+", verified", with, "")
		wrong := with
		wrong.Password = pw("another one")
		p.checkLogin(t, "REQUIRE "+require+", wrong password", wrong, "1045")
		for _, with.TLSVersion = range []string{"TLSv1.2", "TLSv1.3", "TLSv1.2,TLSv1.3"} {
			p.checkLogin(t, "REQUIRE "+require+", "+with.TLSVersion, with, "")
		}
		with.TLSCA, wrong.TLSCA = "", ""
		if at.isMariaDB { // which verifies without a CA from 11.4 on
			p.checkLogin(t, "REQUIRE "+require+", verified by the password", with, "")
			p.checkLogin(t, "REQUIRE "+require+", verified by a wrong password", wrong, "1045")
		} else {
			p.checkLogin(t, "REQUIRE "+require+", verified by nothing", with, "server")
		}
		if offers, err := OffersTLS(t.Context(), with); err != nil || !offers {
			t.Errorf("REQUIRE %s: offers TLS: %t, %v", require, offers, err)
		}
		with.TLSCA, with.TLSVerify = files.otherCA, false
		p.checkLogin(t, "REQUIRE "+require+", another CA", with, "server")
	}
	c.TLS = true
	at.mustExec(t, "ALTER USER repl@'%' REQUIRE X509")
	p.checkLogin(t, "a certificate is wanted", c, "1045")
	c.TLSCert, c.TLSKey = files.cert, files.key
	p.checkLogin(t, "a certificate", c, "")
	at.mustExec(t, "ALTER USER repl@'%' REQUIRE NONE")
}

type tlsFiles struct{ ca, cert, key, otherCA string }

// certificates creates a CA, a certificate from it for 127.0.0.1, and an unrelated CA.
func certificates(t *testing.T) (f tlsFiles) {
	t.Helper()
	dir, err := os.MkdirTemp(lab.dir, "tls-")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	made := 0
	issue := func(name string, parent *x509.Certificate, by *ecdsa.PrivateKey) (*x509.Certificate, *ecdsa.PrivateKey) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		made++
		c := &x509.Certificate{SerialNumber: big.NewInt(int64(made)), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
			IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: parent == nil, BasicConstraintsValid: true}
		if parent == nil {
			parent, by = c, key
		}
		der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, by)
		if err != nil {
			t.Fatal(err)
		}
		if c, err = x509.ParseCertificate(der); err != nil {
			t.Fatal(err)
		}
		return c, key
	}
	ca, caKey := issue("ca", nil, nil)
	stranger, _ := issue("stranger", nil, nil)
	cert, key := issue("source", ca, caKey)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return tlsFiles{write("ca.pem", "CERTIFICATE", ca.Raw), write("cert.pem", "CERTIFICATE", cert.Raw), write("key.pem", "PRIVATE KEY", der), write("stranger.pem", "CERTIFICATE", stranger.Raw)}
}
