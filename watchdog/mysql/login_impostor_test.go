package mysql

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

// impostor is a fake source that tries to obtain the password. It sends a greeting, and then one prepared packet for
// each that it receives. No login at it succeeds.
type impostor struct {
	key          *rsa.PrivateKey
	greeting     string // the authentication plugin in its greeting
	laterPackets [][]byte
	tls          *tls.Config // nil if it does not offer TLS
	listener     net.Listener
	ended        chan struct{}
	received     [][]byte // payloads
}

var seed = []byte("abcdefghijklmnopqrst")

// greetingPacket returns a server's greeting in protocol version 10.
func greetingPacket(plugin string) []byte {
	const low, high = 0xf7ff &^ 0x0800, 0x00ff // every capability of the first 24 but TLS
	out := slices.Concat([]byte("\x0a9.7.4\x00"), []byte{1, 0, 0, 0}, seed[:8], []byte{0, low & 0xff, low >> 8, 45, 2, 0, high, 0, 21}, make([]byte, 10), seed[8:], []byte{0})
	return slices.Concat(out, []byte(plugin), []byte{0})
}

func authSwitchPacket(plugin string) []byte {
	return slices.Concat([]byte{0xfe}, []byte(plugin), []byte{0}, seed, []byte{0})
}

// start listens on a local port, serves the first client, and returns the configuration for logging in there.
func (s *impostor) start(t *testing.T) SourceConfig {
	t.Helper()
	var err error
	if s.listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	s.ended = make(chan struct{})
	go func() {
		defer close(s.ended)
		if conn, err := s.listener.Accept(); err == nil {
			_ = conn.SetDeadline(time.Now().Add(2 * loginTimeout))
			s.serve(conn)
			_ = conn.Close()
		}
	}()
	return SourceConfig{Host: "127.0.0.1", Port: s.listener.Addr().(*net.TCPAddr).Port, User: "repl", Password: pw(replPassword)}
}

func (s *impostor) serve(conn net.Conn) {
	say := slices.Concat([][]byte{greetingPacket(s.greeting)}, s.laterPackets)
	if s.tls != nil {
		say[0][bytes.IndexByte(say[0], 0)+15] |= clientSSL >> 8
	}
	seq := byte(0)
	for {
		if len(say) > 0 {
			n := len(say[0])
			if _, err := conn.Write(slices.Concat([]byte{byte(n), byte(n >> 8), 0, seq}, say[0])); err != nil {
				return
			}
			say = say[1:]
		}
		if s.tls != nil && seq == 0 {
			if _, err := io.CopyN(io.Discard, conn, headerSize+sslRequestSize); err != nil {
				return
			}
			conn = tls.Server(conn, s.tls)
		}
		head := make([]byte, 4)
		if _, err := io.ReadFull(conn, head); err != nil {
			return
		}
		heard := make([]byte, int(head[0])|int(head[1])<<8)
		if _, err := io.ReadFull(conn, heard); err != nil {
			return
		}
		s.received, seq = append(s.received, heard), head[3]+1
		if len(say) == 0 {
			return
		}
	}
}

// learnedPassword reports whether any received packet contains the password, or decrypts to it.
func (s *impostor) learnedPassword(t *testing.T, password string) bool {
	t.Helper()
	_ = s.listener.Close()
	<-s.ended
	for _, b := range s.received {
		plain, err := rsa.DecryptOAEP(sha1.New(), nil, s.key, b, nil)
		for i := range plain {
			plain[i] ^= seed[i%len(seed)]
		}
		if err == nil && strings.HasPrefix(string(plain), password) || bytes.Contains(b, []byte(password)) {
			return true
		}
		if len(b) == s.key.Size() {
			t.Errorf("it heard %d bytes that it cannot read", len(b))
		}
	}
	return false
}

// Another host at the source's address does not get the password unless mysqld's own client would send it too.
func TestImpostorLearnsNoPassword(t *testing.T) {
	testtier.Integration(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	public := append([]byte{1}, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})...)
	full := []byte{1, 4} // caching_sha2_password: a request for full authentication
	path := func(c *SourceConfig) { c.PublicKeyPath = "/nowhere/key.pem" }
	both := func(c *SourceConfig) { path(c); c.GetSourcePublicKey = true }
	for name, x := range map[string]struct {
		greeting string
		more     [][]byte
		set      func(*SourceConfig)
		says     string // the argument want of pair.checkLogin
		learns   bool
	}{
		// The replica itself would send the password here. That shows that the test can detect a leak.
		"GET_SOURCE_PUBLIC_KEY is set": {greeting: "caching_sha2_password", more: [][]byte{full, public}, set: func(c *SourceConfig) { c.GetSourcePublicKey = true }, says: "?", learns: true},
		"sha256 in the greeting":       {greeting: "sha256_password", more: [][]byte{public}, says: "?"},
		"sha256, then asks once more":  {greeting: "sha256_password", more: [][]byte{authSwitchPacket("sha256_password"), public}, says: "?"},
		"a switch to sha256":           {greeting: "caching_sha2_password", more: [][]byte{authSwitchPacket("sha256_password"), public}, says: "?"},
		"native, a switch to sha256":   {greeting: "mysql_native_password", more: [][]byte{authSwitchPacket("sha256_password"), public}, says: "?"},
		"sha256 with a key file":       {greeting: "sha256_password", more: [][]byte{public, public}, set: path, says: "?"},
		"full authentication":          {greeting: "caching_sha2_password", more: [][]byte{full, public}, says: "requires TLS or GET_SOURCE_PUBLIC_KEY"},
		"full, after a switch":         {greeting: "mysql_native_password", more: [][]byte{authSwitchPacket("caching_sha2_password"), full, public}, says: "requires TLS or GET_SOURCE_PUBLIC_KEY"},
		"a key file":                   {greeting: "caching_sha2_password", more: [][]byte{full, public}, set: path, says: "?"},
		"a key file takes precedence":  {greeting: "caching_sha2_password", more: [][]byte{full, public}, set: both, says: "?"},
		"an unrequested key":           {greeting: "caching_sha2_password", more: [][]byte{public, public}, says: "?"},
		"clear text in the greeting":   {greeting: "mysql_clear_password", more: [][]byte{full, public}, says: "?"},
		"a switch to clear text":       {greeting: "caching_sha2_password", more: [][]byte{authSwitchPacket("mysql_clear_password"), public}, says: "?"},
		"a switch to dialog":           {greeting: "caching_sha2_password", more: [][]byte{authSwitchPacket("dialog"), public}, says: "?"},
		"a switch to old passwords":    {greeting: "caching_sha2_password", more: [][]byte{authSwitchPacket("mysql_old_password"), public}, says: "?"},
		"old passwords, the old way":   {greeting: "caching_sha2_password", more: [][]byte{{0xfe}, public}, says: "?"},
	} {
		s := &impostor{key: key, greeting: x.greeting, laterPackets: x.more}
		c := s.start(t)
		if x.set != nil {
			x.set(&c)
		}
		lab.checkLogin(t, name, c, x.says)
		if got := s.learnedPassword(t, replPassword); got != x.learns {
			t.Errorf("%s: the stranger learns the password: %t", name, got)
		}
	}
}

// The password is also withheld over TLS if mysqld would verify the certificate only by means of the password.
func TestImpostorLearnsNoPasswordOverUnverifiedTLS(t *testing.T) {
	testtier.Integration(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	files := certificates(t)
	pair, err := tls.LoadX509KeyPair(files.cert, files.key)
	if err != nil {
		t.Fatal(err)
	}
	for _, verify := range []bool{false, true} { // without it the password is sent, which shows that a leak is detected
		for plugin, more := range map[string][][]byte{"sha256_password": nil, "caching_sha2_password": {{1, 4}}} {
			for name, try := range map[string]func(SourceConfig){
				"TryLogin":  func(c SourceConfig) { lab.checkLogin(t, plugin, c, "?") },
				"OffersTLS": func(c SourceConfig) { _, _ = OffersTLS(t.Context(), c) },
			} {
				s := &impostor{key: key, greeting: "mysql_native_password", laterPackets: append([][]byte{authSwitchPacket(plugin)}, more...), tls: &tls.Config{Certificates: []tls.Certificate{pair}}}
				c := s.start(t)
				c.TLS, c.TLSVerify = true, verify
				try(c)
				if got := s.learnedPassword(t, replPassword); got == verify || len(s.received) == 0 {
					t.Errorf("%s, %s, verified %t: the stranger learns the password: %t, of %d packets", name, plugin, verify, got, len(s.received))
				}
			}
		}
	}
}

// Until the login is over, only packets that are known to be harmless are sent.
func TestNoPublicKeyConnBlocksUnknownLoginPackets(t *testing.T) {
	near, far := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, far) }()
	defer func() { _ = near.Close() }()
	k := &noPublicKeyConn{Conn: near}
	sent := func(payload string) bool {
		_, err := k.Write([]byte("\x00\x00\x00\x01" + payload))
		if err != nil && !errors.Is(err, errPasswordWithheld) {
			t.Fatal(err)
		}
		return err == nil
	}
	if sent("repl\x00\x01\x01sha256_password\x00") {
		t.Error("an answer to the greeting that asks for a key")
	}
	if k = (&noPublicKeyConn{Conn: near}); !sent("repl\x00\x00caching_sha2_password\x00") || !sent("") || !sent(strings.Repeat("h", 32)) {
		t.Error("hashes are held back")
	}
	for _, payload := range []string{"\x01", "\x02", "secret\x00", strings.Repeat("k", 128), strings.Repeat("k", 256)} {
		if sent(payload) {
			t.Errorf("%d bytes were sent", len(payload))
		}
	}
	if k.passThrough = true; !sent("\x01") {
		t.Error("the login is over")
	}
}
