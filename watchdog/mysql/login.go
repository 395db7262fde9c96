package mysql

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/watchdog/sys/safefile"
)

// What comes of a login at a source.
var (
	// ErrLoginRefused means that a source refuses an account as it is now.
	ErrLoginRefused = errors.New("the source refuses the account")
	// ErrLoginUntested means that nothing speaks against a login, and that only the server
	// itself can try it: see ReceiverLogin.
	ErrLoginUntested = errors.New("only mysqld itself can test this login")
)

// loginTimeout bounds one attempt to log in, all in all.
const loginTimeout = 3 * time.Second

// permanentRefusalErrnos are the numbers by which a source refuses an account for a reason
// that lasts (the servers' error references): password or TLS 1045, no login
// by password 1698, a host without account 1130 or blocked 1129, expired 1820
// and 1862, locked 3118, after failed logins 3955, and on MariaDB 4151, and
// TLS required of every client 3159.
var permanentRefusalErrnos = []uint16{1045, 1129, 1130, 1698, 1820, 1862, 3118, 3159, 3955, 4151}

// TryLogin logs in at the source that c names as a replica attached with c
// would, over TCP and with its TLS options, and asks whether the account has
// REPLICATION SLAVE. It returns nil if so, and ErrLoginRefused with the source's
// words if the account or its password is definitely refused.
//
// ErrLoginUntested is for what only the server's own client can do: another network,
// ciphers, revocation lists, a file that is not to be read here, a certificate that
// only Go's TLS may object to, a plugin such as PARSEC, or a password that would have
// to be encrypted with a key of the answering host (sha256_password without TLS;
// c.PublicKeyPath, which is not read here). Any other error says that the source is
// out of reach, or slow. A few seconds at most.
func TryLogin(ctx context.Context, c SourceConfig) error {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	_, err := logInToSource(ctx, c, false, checkMayReplicate)
	switch deadline, _ := ctx.Deadline(); {
	case slices.Contains(permanentRefusalErrnos, errno(err)):
		err = fmt.Errorf("%w: %w", ErrLoginRefused, err)
	case err == nil, errors.Is(err, ErrLoginRefused), IsUnreachable(err), errors.Is(err, context.Canceled):
	case time.Now().After(deadline): // of which the driver may say that the connection is invalid
		err = fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
	default:
		err = fmt.Errorf("%w: %w", ErrLoginUntested, err)
	}
	if err != nil {
		return fmt.Errorf("log in to %s as %s: %w", net.JoinHostPort(c.Host, strconv.Itoa(c.Port)), c.User, redactPassword(err, c.Password))
	}
	return nil
}

// temporaryRefusalErrnos are the numbers by which a source refuses everybody for a while: it has no
// room (1040, 1203, 1226), is shutting down (1053) or in offline_mode (3032).
var temporaryRefusalErrnos = []uint16{1040, 1053, 1203, 1226, 3032}

// IsUnreachable says of an error of TryLogin that nothing answers there, or not now: no
// replica would get through either.
func IsUnreachable(err error) bool {
	op, dialled := errors.AsType[*net.OpError](err)
	dialled = dialled && op.Op != "remote error" && op.Op != "local error" // alerts of TLS, which are answers
	_, named := errors.AsType[*net.DNSError](err)
	return dialled || named || errors.Is(err, context.DeadlineExceeded) || slices.Contains(temporaryRefusalErrnos, errno(err))
}

// ServerResponded says of an error that the server itself has given it, and so is there.
func ServerResponded(err error) bool {
	return err == nil || errno(err) != 0 || errors.Is(err, ErrLoginRefused) || errors.Is(err, errPasswordWithheld) || errors.Is(err, mysql.ErrUnknownPlugin)
}

// LoginRejected says of an error that repeating the login is pointless, and may lock the account or block this host.
func LoginRejected(err error) bool { return err != nil && ServerResponded(err) && !IsUnreachable(err) }

// ProbeTCP asks the server at host:port for any answer: nil where it gives one.
func ProbeTCP(ctx context.Context, address string) error {
	host, port, err := net.SplitHostPort(address)
	number, wrong := strconv.Atoi(port)
	if err = cmp.Or(err, wrong); err != nil {
		return err
	}
	if err = TryLogin(ctx, SourceConfig{Host: host, Port: number}); ServerResponded(err) {
		return nil
	}
	return err
}

// OffersTLS says whether the source that c names offers TLS: it logs in as
// TryLogin does, with TLS if it can, else without, as the replica will: a source
// logs whoever goes before the login. One that is refused says so as well;
// one that could not be tried does not.
func OffersTLS(ctx context.Context, c SourceConfig) (bool, error) {
	c.TLS = true
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	offers, err := logInToSource(ctx, c, true, checkMayReplicate)
	if ServerResponded(err) {
		return offers, nil
	}
	return false, fmt.Errorf("check whether %s offers TLS: %w", net.JoinHostPort(c.Host, strconv.Itoa(c.Port)), redactPassword(err, c.Password))
}

// logInToSource has ask put its questions, and says whether it was over TLS. Where plaintext will
// do, a source without TLS is logged in at all the same.
func logInToSource(ctx context.Context, c SourceConfig, plaintext bool, ask func(context.Context, driver.QueryerContext) error) (overTLS bool, err error) {
	var raw net.Conn
	defer func() { // the driver trusts the lengths in what it reads, and the kind of a key
		if p := recover(); p != nil {
			err = fmt.Errorf("invalid MySQL protocol response: %v", p)
			if raw != nil {
				_ = raw.Close()
			}
		}
	}()
	if c.NetworkNamespace != "" || c.Host == "localhost" { // which the server's client takes for a socket
		return false, errors.New("the source is reachable only from mysqld itself")
	}
	conf := mysql.NewConfig()
	conf.Net, conf.Addr = "tcp", net.JoinHostPort(c.Host, strconv.Itoa(c.Port))
	conf.User, conf.Passwd = c.User, c.Password.Reveal()
	conf.Timeout, conf.ReadTimeout, conf.WriteTimeout = loginTimeout, loginTimeout, loginTimeout
	conf.Logger = &mysql.NopLogger{}
	conf.ConnectionAttributes = "program_name:resilver"
	if conf.TLS, err = c.tlsConfig(); err != nil {
		return false, err
	}
	conf.AllowFallbackToPlaintext = plaintext
	var plain *noPublicKeyConn
	var below *unverifiedTLSConn
	if c.TLS && c.TLSVerify && c.TLSCA == "" {
		below, conf.TLS = &unverifiedTLSConn{conf: conf.TLS, allowPlaintext: plaintext}, nil
	}
	dialer := net.Dialer{FallbackDelay: -1} // addresses in their order, as the server tries them
	if c.Bind != "" {
		ip := net.ParseIP(c.Bind)
		if ip == nil {
			return false, fmt.Errorf("SOURCE_BIND %q is not an IP address", c.Bind)
		}
		dialer.LocalAddr = &net.TCPAddr{IP: ip}
	}
	conf.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, addr)
		raw = conn
		switch {
		case err != nil:
			return nil, err
		case below != nil:
			below.Conn, conn = conn, below
		case c.TLS && !plaintext, c.GetSourcePublicKey && c.PublicKeyPath == "":
			return conn, nil // the server prefers a key of its own to the source's; that file is not read here
		}
		plain = &noPublicKeyConn{Conn: conn}
		return plain, nil
	}
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return false, err
	}
	conn, err := connector.Connect(ctx)
	overTLS = c.TLS && (plain == nil || plain.tlsRequested || below != nil && below.tlsStarted)
	if err != nil {
		switch {
		case plain == nil || !plain.packetBlocked:
			return overTLS, err
		case plain.publicKeyRequested && !overTLS && c.PublicKeyPath == "":
			return false, fmt.Errorf("%w: the password is wrong, or caching_sha2_password requires TLS or GET_SOURCE_PUBLIC_KEY", ErrLoginRefused)
		}
		return overTLS, errPasswordWithheld
	}
	if plain != nil {
		plain.passThrough = true
	}
	defer func() { _ = conn.Close() }()
	if below != nil && !plaintext && below.serverCapabilities&clientMySQL != 0 {
		return overTLS, errors.New("certificate verification is on for a MySQL source, but no CA is configured")
	}
	q, ok := conn.(driver.QueryerContext)
	if !ok {
		return overTLS, errors.New("the driver does not support queries")
	}
	return overTLS, ask(ctx, q)
}

// tlsConfig is what the server's client would use: with a CA the chain is verified,
// with SOURCE_SSL_VERIFY_SERVER_CERT the name too; nil without TLS. What a server
// verifies without a CA is left to it: see unverified.
func (c SourceConfig) tlsConfig() (*tls.Config, error) {
	if !c.TLS {
		return nil, nil
	}
	if c.TLSCAPath+c.TLSCRL+c.TLSCRLPath+c.TLSCipher != "" || c.TLSCiphersuites != nil {
		return nil, errors.New("the channel uses TLS options that only mysqld supports")
	}
	for _, path := range []string{c.TLSCA, c.TLSCert, c.TLSKey} {
		if path != "" && !filepath.IsAbs(path) {
			return nil, fmt.Errorf("%s is relative to mysqld's working directory", path)
		}
	}
	// What a server without SOURCE_SSL_VERIFY_SERVER_CERT does not verify is not verified here.
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: c.Host, InsecureSkipVerify: !c.TLSVerify || c.TLSCA == ""}
	if versions := strings.ToLower(c.TLSVersion); versions != "" { // a list with commas
		if !strings.Contains(versions, "tlsv1.2") {
			conf.MinVersion = tls.VersionTLS13
		}
		if !strings.Contains(versions, "tlsv1.3") {
			conf.MaxVersion = tls.VersionTLS12
		}
	}
	if c.TLSCA != "" {
		pem, err := safefile.ReadConfigFile(c.TLSCA)
		if err != nil {
			return nil, err
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no certificate", c.TLSCA)
		}
		conf.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s, conf.RootCAs) }
	}
	if c.TLSCert != "" {
		cert, noCert := safefile.ReadConfigFile(c.TLSCert)
		key, noKey := safefile.ReadConfigFile(c.TLSKey)
		if err := cmp.Or(noCert, noKey); err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}

// verifyChain asks for a chain to the roots, whatever name the certificate has.
func verifyChain(s tls.ConnectionState, roots *x509.CertPool) error {
	between := x509.NewCertPool()
	for _, cert := range s.PeerCertificates[1:] {
		between.AddCert(cert)
	}
	_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between})
	return err
}

// checkMayReplicate asks for the account's own grants, for which no right is needed.
func checkMayReplicate(ctx context.Context, q driver.QueryerContext) error {
	rows, err := q.QueryContext(ctx, "SHOW GRANTS", nil)
	if err != nil {
		return fmt.Errorf("read grants: %w", err)
	}
	defer func() { _ = rows.Close() }()
	var grants []string
	for cells := make([]driver.Value, len(rows.Columns())); ; {
		switch err := rows.Next(cells); {
		case errors.Is(err, io.EOF):
			return checkReplicationGrant(grants)
		case err != nil:
			return fmt.Errorf("read grants: %w", err)
		}
		if text, ok := cells[0].([]byte); ok {
			grants = append(grants, string(text))
		}
	}
}

var grantLine = regexp.MustCompile(`^GRANT .+ ON .+ TO `)

// checkReplicationGrant refuses an account that lacks REPLICATION SLAVE beyond doubt:
// one with a role may have it by that.
func checkReplicationGrant(grants []string) error {
	for _, line := range grants {
		if !grantLine.MatchString(line) || grantsGlobalPrivilege(line, "REPLICATION SLAVE") {
			return nil
		}
	}
	if len(grants) == 0 {
		return errors.New("read grants: the server returned none")
	}
	return fmt.Errorf("%w: it lacks REPLICATION SLAVE ON *.*", ErrLoginRefused)
}
