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

// The errors of a login at a source.
var (
	// ErrLoginRefused means that the source refuses the account in its current state.
	ErrLoginRefused = errors.New("the source refuses the account")
	// ErrLoginUntested means that the login may work, but only mysqld itself can try it; see [WaitForReceiverLogin].
	ErrLoginUntested = errors.New("only mysqld itself can test this login")
)

// loginTimeout bounds a whole login attempt.
const loginTimeout = 3 * time.Second

// permanentRefusalErrnos are the errors with which a source refuses an account for a lasting reason, according to the
// servers' error references.
var permanentRefusalErrnos = []uint16{
	1045, // the password is wrong, or the account requires TLS
	1129, // the host is blocked
	1130, // the host has no account
	1698, // the account does not log in by password
	1820, // the password has expired
	1862, // the password has expired
	3118, // the account is locked
	3159, // the server requires TLS of every client
	3955, // the account is locked after failed logins
	4151, // the account is locked, on MariaDB
}

// TryLogin logs in at a source as a replica with this configuration would, over TCP and with the same TLS options. It
// also checks that the account has REPLICATION SLAVE. It takes a few seconds at most.
//
// It returns [ErrLoginRefused], with the source's message, if the account or its password is definitely refused.
//
// It returns [ErrLoginUntested] if the login needs something that only mysqld's own client has: a network namespace,
// cipher lists, revocation lists, a file that resilver cannot read, or a plugin that the driver lacks or the password
// filter blocks (PARSEC). The same goes for a certificate that perhaps only Go's TLS rejects, and for a password that
// would have to be encrypted with a key from the remote host (sha256_password without TLS, or source.PublicKeyPath, which
// resilver does not read).
//
// Any other error means that the source is unreachable or slow.
func TryLogin(ctx context.Context, source SourceConfig) error {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	_, err := logInToSource(ctx, source, false, checkMayReplicate)
	if err == nil {
		return nil
	}

	deadline, _ := ctx.Deadline()
	err = classifyLoginError(err, deadline)
	address := net.JoinHostPort(source.Host, strconv.Itoa(source.Port))
	return fmt.Errorf("log in to %s as %s: %w", address, source.User, redactPassword(err, source.Password))
}

// classifyLoginError wraps the error of a failed login in ErrLoginRefused if the source refuses the account for a
// lasting reason. It leaves a cancellation or an unreachable source as it is, and reports any other failure after the
// deadline as a timeout. Everything else is wrapped in ErrLoginUntested, because mysqld's own client might still
// succeed.
func classifyLoginError(err error, deadline time.Time) error {
	switch {
	case slices.Contains(permanentRefusalErrnos, errno(err)):
		return fmt.Errorf("%w: %w", ErrLoginRefused, err)
	case errors.Is(err, ErrLoginRefused), IsUnreachable(err), errors.Is(err, context.Canceled):
		return err
	case time.Now().After(deadline): // the driver may report a timeout as an invalid connection
		return fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
	}
	return fmt.Errorf("%w: %w", ErrLoginUntested, err)
}

// temporaryRefusalErrnos are the errors with which a source refuses logins for a while: it has reached a connection or
// resource limit (1040, 1203, 1226), is shutting down (1053) or is in offline_mode (3032).
var temporaryRefusalErrnos = []uint16{1040, 1053, 1203, 1226, 3032}

// IsUnreachable reports whether an error of [TryLogin] means that the source does not answer, or accepts no connections
// for now. A replica could not connect either.
func IsUnreachable(err error) bool {
	opErr, isOpErr := errors.AsType[*net.OpError](err)
	// crypto/tls reports its alerts with these two operations. An alert shows that the source has answered.
	isNetworkErr := isOpErr && opErr.Op != "remote error" && opErr.Op != "local error"
	_, isDNSErr := errors.AsType[*net.DNSError](err)

	return isNetworkErr || isDNSErr || errors.Is(err, context.DeadlineExceeded) ||
		slices.Contains(temporaryRefusalErrnos, errno(err))
}

// ServerResponded reports whether the outcome of a login attempt proves that a MySQL or MariaDB server is running at
// the dialled address. A successful login (a nil error) proves that, and so does a refusal by the server.
func ServerResponded(err error) bool {
	return err == nil || errno(err) != 0 ||
		errors.Is(err, ErrLoginRefused) || errors.Is(err, errPasswordWithheld) || errors.Is(err, mysql.ErrUnknownPlugin)
}

// LoginRejected reports whether the source has answered a login with an error that is not temporary. Repeating such a
// login is pointless, and may lock the account or block this host.
func LoginRejected(err error) bool { return err != nil && ServerResponded(err) && !IsUnreachable(err) }

// ProbeTCP returns nil if a server at host:port responds to a login, even by refusing it.
func ProbeTCP(ctx context.Context, address string) error {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		return err
	}

	err = TryLogin(ctx, SourceConfig{Host: host, Port: port})
	if ServerResponded(err) {
		return nil
	}
	return err
}

// OffersTLS reports whether a source offers TLS. It can tell even if the source refuses the login, and returns an error
// only if no server has responded.
//
// It logs in as [TryLogin] does, with TLS if possible and otherwise without, as the replica will. Reading only the
// greeting would be enough, but a source logs every client that disconnects before logging in.
func OffersTLS(ctx context.Context, source SourceConfig) (bool, error) {
	source.TLS = true
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	overTLS, err := logInToSource(ctx, source, true, checkMayReplicate)
	if ServerResponded(err) {
		return overTLS, nil
	}
	address := net.JoinHostPort(source.Host, strconv.Itoa(source.Port))
	return false, fmt.Errorf("check whether %s offers TLS: %w", address, redactPassword(err, source.Password))
}

// logInToSource logs in at a source over TCP, calls query with the connection, and reports whether the connection used
// TLS. With allowPlaintext it also logs in if TLS is configured and the source does not offer it.
func logInToSource(ctx context.Context, source SourceConfig, allowPlaintext bool,
	query func(context.Context, driver.QueryerContext) error,
) (overTLS bool, err error) {
	dialer := &loginDialer{source: source, allowPlaintext: allowPlaintext}
	// A malformed response can make the driver panic, because it trusts the lengths and the type of key that it receives.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("invalid MySQL protocol response: %v", p)
			if dialer.tcp != nil {
				_ = dialer.tcp.Close()
			}
		}
	}()

	connector, err := dialer.newConnector()
	if err != nil {
		return false, err
	}
	conn, err := connector.Connect(ctx)
	overTLS = dialer.usedTLS()
	// The filter, if there is one, aborts a login that would encrypt the password with an unverified public key.
	filter := dialer.passwordFilter
	if err != nil {
		switch {
		case filter == nil || !filter.packetBlocked:
			return overTLS, err
		case filter.publicKeyRequested && !overTLS && source.PublicKeyPath == "":
			return false, fmt.Errorf("%w: the password is wrong, or caching_sha2_password requires TLS or GET_SOURCE_PUBLIC_KEY", ErrLoginRefused)
		}
		return overTLS, errPasswordWithheld
	}
	if filter != nil {
		filter.passThrough = true
	}
	defer func() { _ = conn.Close() }()

	// Only MariaDB can verify a certificate without a CA.
	if dialer.unverifiedTLS != nil && !allowPlaintext && dialer.unverifiedTLS.serverCapabilities&clientMySQL != 0 {
		return overTLS, errors.New("certificate verification is on for a MySQL source, but no CA is configured")
	}
	queryer, ok := conn.(driver.QueryerContext)
	if !ok {
		return overTLS, errors.New("the driver does not support queries")
	}
	return overTLS, query(ctx, queryer)
}

// loginDialer opens the connection for one login at a source. It adds the layers of login_conn.go that keep the driver
// from revealing the password where mysqld's own client would not.
type loginDialer struct {
	source         SourceConfig
	allowPlaintext bool
	netDialer      net.Dialer

	// The layers of the connection, from the bottom up. Each is nil if it is not in use.
	tcp            net.Conn
	unverifiedTLS  *unverifiedTLSConn
	passwordFilter *noPublicKeyConn
}

// newConnector returns a driver connector that connects through d. It fails if the configuration needs something that
// only mysqld's own client has.
func (d *loginDialer) newConnector() (driver.Connector, error) {
	source := d.source
	if source.NetworkNamespace != "" || source.Host == "localhost" { // to mysqld's client, localhost means a Unix socket
		return nil, errors.New("the source is reachable only from mysqld itself")
	}
	tlsConfig, err := source.tlsConfig()
	if err != nil {
		return nil, err
	}

	d.netDialer = net.Dialer{FallbackDelay: -1} // try the addresses in order, as mysqld does
	if source.Bind != "" {
		ip := net.ParseIP(source.Bind)
		if ip == nil {
			return nil, fmt.Errorf("SOURCE_BIND %q is not an IP address", source.Bind)
		}
		d.netDialer.LocalAddr = &net.TCPAddr{IP: ip}
	}

	conf := mysql.NewConfig()
	conf.Net = "tcp"
	conf.Addr = net.JoinHostPort(source.Host, strconv.Itoa(source.Port))
	conf.User = source.User
	conf.Passwd = source.Password.Reveal()
	conf.Timeout = loginTimeout
	conf.ReadTimeout = loginTimeout
	conf.WriteTimeout = loginTimeout
	conf.Logger = &mysql.NopLogger{}
	conf.ConnectionAttributes = "program_name:resilver"
	conf.AllowFallbackToPlaintext = d.allowPlaintext
	conf.DialFunc = d.dial

	if source.TLS && source.TLSVerify && source.TLSCA == "" {
		d.unverifiedTLS = &unverifiedTLSConn{conf: tlsConfig, allowPlaintext: d.allowPlaintext}
	} else {
		conf.TLS = tlsConfig
	}
	return mysql.NewConnector(conf)
}

// dial connects to the source, and normally wraps the connection in a password filter (noPublicKeyConn). The filter
// keeps the driver from sending the password encrypted with an unverified public key. It is omitted if the driver is
// certain to use TLS, or if mysqld with these settings would also fetch the source's public key. If d.unverifiedTLS is
// set, the filter is always used, and wraps that TLS connection.
func (d *loginDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := d.netDialer.DialContext(ctx, network, address)
	d.tcp = conn
	if err != nil {
		return nil, err
	}

	requiresTLS := d.source.TLS && !d.allowPlaintext
	// mysqld prefers a configured key file to the source's key, and resilver does not read that file.
	fetchesPublicKey := d.source.GetSourcePublicKey && d.source.PublicKeyPath == ""
	switch {
	case d.unverifiedTLS != nil:
		d.unverifiedTLS.Conn = conn
		conn = d.unverifiedTLS
	case requiresTLS, fetchesPublicKey:
		return conn, nil
	}

	d.passwordFilter = &noPublicKeyConn{Conn: conn}
	return d.passwordFilter, nil
}

// usedTLS reports whether the login attempt ran over TLS. TLS is started either by the SQL driver or by
// d.unverifiedTLS. If TLS is configured and d has no passwordFilter, the driver is assumed to have started it.
func (d *loginDialer) usedTLS() bool {
	if !d.source.TLS {
		return false
	}
	startedByDriver := d.passwordFilter == nil || d.passwordFilter.tlsRequested
	return startedByDriver || d.unverifiedTLS != nil && d.unverifiedTLS.tlsStarted
}

// tlsConfig returns the TLS settings that mysqld's own client would use, or nil without TLS. It fails for options that
// only mysqld supports. With a CA, the settings verify the certificate chain, and with c.TLSVerify also the host name.
// Without a CA they verify nothing, because only mysqld itself can verify a certificate then.
func (c SourceConfig) tlsConfig() (*tls.Config, error) {
	if !c.TLS {
		return nil, nil
	}
	if c.TLSCAPath != "" || c.TLSCRL != "" || c.TLSCRLPath != "" || c.TLSCipher != "" || c.TLSCiphersuites != nil {
		return nil, errors.New("the channel uses TLS options that only mysqld supports")
	}
	for _, path := range []string{c.TLSCA, c.TLSCert, c.TLSKey} {
		if path != "" && !filepath.IsAbs(path) {
			return nil, fmt.Errorf("%s is relative to mysqld's working directory", path)
		}
	}

	conf := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		ServerName:         c.Host,
		InsecureSkipVerify: !c.TLSVerify || c.TLSCA == "", // verify no more than mysqld would
	}
	if versions := strings.ToLower(c.TLSVersion); versions != "" { // a comma-separated list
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
		conf.VerifyConnection = func(conn tls.ConnectionState) error { return verifyChain(conn, conf.RootCAs) }
	}

	if c.TLSCert != "" {
		cert, certErr := safefile.ReadConfigFile(c.TLSCert)
		key, keyErr := safefile.ReadConfigFile(c.TLSKey)
		if err := cmp.Or(certErr, keyErr); err != nil {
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

// verifyChain checks that the peer's certificate chains to one of the roots. It does not check the host name.
func verifyChain(conn tls.ConnectionState, roots *x509.CertPool) error {
	intermediates := x509.NewCertPool()
	for _, cert := range conn.PeerCertificates[1:] {
		intermediates.AddCert(cert)
	}
	_, err := conn.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
	return err
}

// checkMayReplicate returns ErrLoginRefused if the logged-in account certainly lacks REPLICATION SLAVE. It reads the
// account's own grants, which needs no privilege.
func checkMayReplicate(ctx context.Context, conn driver.QueryerContext) error {
	rows, err := conn.QueryContext(ctx, "SHOW GRANTS", nil)
	if err != nil {
		return fmt.Errorf("read grants: %w", err)
	}
	defer func() { _ = rows.Close() }()

	var grants []string
	cells := make([]driver.Value, len(rows.Columns()))
	for {
		err := rows.Next(cells)
		if errors.Is(err, io.EOF) {
			return checkReplicationGrant(grants)
		}
		if err != nil {
			return fmt.Errorf("read grants: %w", err)
		}
		if text, ok := cells[0].([]byte); ok {
			grants = append(grants, string(text))
		}
	}
}

// grantLine matches a line of SHOW GRANTS that grants privileges, as opposed to a role.
var grantLine = regexp.MustCompile(`^GRANT .+ ON .+ TO `)

// checkReplicationGrant returns ErrLoginRefused if the lines of SHOW GRANTS prove that an account lacks REPLICATION
// SLAVE. A line that does not match grantLine grants a role. The account then passes, because the role may have the
// privilege.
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
