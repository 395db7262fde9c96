package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// loginTester logs in at a source from here; see mysql.TryLogin and mysql.OffersTLS.
type loginTester interface {
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error)
}

// NextSource is what a node replicates with from the primary on record: by the account that
// it has, or that of mysql.replication, or of another replica, or the one that the primary used as
// a replica, whichever the primary lets in.
// Those that only the server itself can try come all, in that order, for it to do so.
func (o *Options) NextSource(ctx context.Context, self state.Observation, primary *model.PeerState, v state.View) (mysql.SourceConfig, error) {
	return o.nextSource(ctx, self, primary, v, o.Server)
}

func (o *Options) nextSource(ctx context.Context, self state.Observation, primary *model.PeerState, v state.View, by loginTester) (mysql.SourceConfig, error) {
	if primary == nil || !primary.Observation.Reachable {
		return mysql.SourceConfig{}, errors.New("cannot get the primary's address: the primary is unreachable")
	}
	choice := &accountChoice{tester: by}
	own := self.Source() != nil
	if own { // its delay, its filters, its TLS and the like stay
		c, err := o.Server.SourceConfig(ctx)
		if err == nil {
			c, err = withAddress(o.WithPassword(c), primary.Observation.Address)
		}
		if choice.source = c; err != nil || choice.tryLogin(ctx, mysql.Login{User: c.User, Password: c.Password}) {
			return choice.source, err
		}
	}
	others := o.fetchReplicaAccounts(ctx, v, primary.Report.Node)
	logins := []mysql.Login{{User: o.User, Password: o.ConfiguredPassword()}}
	for _, a := range append(slices.Clip(others.reported), others.promoted) {
		logins = append(logins, mysql.Login{User: a.User, Password: secret.New(a.Password)})
	}
	logins = slices.DeleteFunc(logins, func(l mysql.Login) bool { return l.User == "" || l.Password.IsZero() })
	if !own && len(logins) > 0 {
		var err error
		if choice.source, err = o.newSourceConfig(ctx, self, primary, logins[0], others, by); err != nil {
			return mysql.SourceConfig{}, err
		}
	}
	for _, login := range logins {
		if choice.tryLogin(ctx, login) {
			return choice.source, nil
		}
	}
	return choice.fallback(cmp.Or(others.queryErr, others.promotedErr))
}

// replicaAccounts are the accounts of the other replicas.
type replicaAccounts struct {
	reported []model.ReplicationAccount
	queryErr error // why some have not told theirs
	// promoted is the account that the primary used as a replica. It may be outdated, so it is tried last.
	promoted    model.ReplicationAccount
	promotedErr error
}

func (o *Options) fetchReplicaAccounts(ctx context.Context, v state.View, primary string) (out replicaAccounts) {
	out.promoted, out.promotedErr = o.Account(ctx, primary)
	for _, node := range slices.Sorted(maps.Keys(v.Nodes)) {
		if n := v.Nodes[node]; node == v.Self || node == primary && n.Writable || !n.Alive || n.Channels == 0 {
			continue
		}
		a, err := out.promoted, out.promotedErr
		if node != primary {
			a, err = o.Account(ctx, node)
		}
		if out.queryErr = errors.Join(out.queryErr, err); err == nil {
			out.reported = append(out.reported, a)
		}
	}
	return out
}

// accountChoice tries accounts with one source configuration.
type accountChoice struct {
	tester   loginTester
	source   mysql.SourceConfig
	tried    []mysql.Login
	untested []mysql.Login
	refused  error
	failed   error // nothing was learnt, and the server would not get through either
}

// tryLogin says that the source lets an account in, which is that of c.source then.
func (c *accountChoice) tryLogin(ctx context.Context, login mysql.Login) bool {
	if slices.Contains(c.tried, login) {
		return false
	}
	c.tried = append(c.tried, login)
	c.source.User, c.source.Password = login.User, login.Password
	err := c.tester.TryLogin(ctx, c.source)
	switch {
	case errors.Is(err, mysql.ErrLoginUntested):
		if !login.Password.IsZero() { // what cannot be read would replace the one that is stored
			c.untested = append(c.untested, login)
		}
	case errors.Is(err, mysql.ErrLoginRefused):
		c.refused = errors.Join(c.refused, err)
	default:
		c.failed = errors.Join(c.failed, err)
	}
	return err == nil
}

// fallback is what is left where no account was let in.
func (c *accountChoice) fallback(silent error) (mysql.SourceConfig, error) {
	if len(c.untested) > 0 {
		c.source.User, c.source.Password, c.source.FallbackLogins = c.untested[0].User, c.untested[0].Password, c.untested[1:]
		return c.source, nil
	}
	if c.failed != nil || silent != nil {
		return mysql.SourceConfig{}, errors.Join(c.refused, c.failed, silent)
	}
	return mysql.SourceConfig{}, fmt.Errorf("%w that the primary accepts: set mysql.replication (%w)", errNoAccount, errors.Join(c.refused, errors.New("no other node provided one")))
}

// withAddress is a source configuration with another address.
func withAddress(c mysql.SourceConfig, address string) (mysql.SourceConfig, error) {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		c.Host = host
		c.Port, err = strconv.Atoi(port)
	}
	if err != nil {
		return c, fmt.Errorf("get the primary's address: %w", err)
	}
	return c, nil
}

// How a server that had no source connects again, in seconds and attempts: soon after a restart of
// the primary, and for 100 days. (MySQL's own are a minute, and since 8.4 only ten attempts.
// MariaDB's master_retry_count is patient, or somebody's choice.)
const (
	connectRetry = 10
	retryCount   = 864_000
)

// mariaDBVerifiesTLSSince is the first MariaDB that verifies a source without a CA, and does by default.
const mariaDBVerifiesTLSSince = 110400

// newSourceConfig is what a server without a source is attached with, at the primary's own
// address, and with the TLS that is usual in the cluster. Where that is none, TLS is used if the
// primary offers it; where it is not known, it is verified as by the server's default.
func (o *Options) newSourceConfig(ctx context.Context, self state.Observation, primary *model.PeerState, login mysql.Login, others replicaAccounts, by loginTester) (mysql.SourceConfig, error) {
	source, err := withAddress(mysql.SourceConfig{User: login.User, Password: login.Password, AutoPosition: true, ConnectRetry: connectRetry}, primary.Observation.Address)
	if err != nil {
		return source, err
	}
	if self.Flavor == "mysql" {
		source.RetryCount = retryCount
	}
	last, _ := o.LastSeenReader.LastSeen() // empty where it is lost
	usual, err := clusterTLSSettings(others, last.TLS)
	if err != nil {
		return source, fmt.Errorf("ask for the TLS settings of the other replicas: %w", err)
	}
	verifies := func(o state.Observation) bool {
		return o.Flavor == "mariadb" && o.VersionNumber >= mariaDBVerifiesTLSSince
	}
	if source.SourceTLS, err = strongestTLS(usual, self.Datadir); err != nil {
		return source, err
	}
	if t := &source.SourceTLS; t.TLSCA+t.TLSCAPath == "" && verifies(primary.Observation) && !verifies(self) {
		t.TLSVerify = false // by the password, of which this server knows nothing yet
	}
	if source.SourceTLS = mergeOwnTLS(source.SourceTLS, last.TLS, self.Datadir); source.TLS {
		return source, nil
	}
	source.TLSVerify = len(usual) == 0 && verifies(self) && verifies(primary.Observation)
	source.TLS, err = by.OffersTLS(ctx, source)
	source.TLSVerify = source.TLSVerify && source.TLS
	return source, err
}

// clusterTLSSettings are the settings of the other replicas. What was is asked only where none tells: a CA
// may have been given up since. Who is silent is not taken to have none.
func clusterTLSSettings(others replicaAccounts, own *model.SourceTLS) ([]model.SourceTLS, error) {
	var usual []model.SourceTLS
	add := func(t *model.SourceTLS) {
		if t != nil {
			usual = append(usual, *t)
		}
	}
	for _, a := range others.reported {
		add(a.TLS)
	}
	if len(usual) > 0 {
		return usual, nil
	}
	add(others.promoted.TLS)
	if add(own); len(usual) > 0 {
		return usual, nil
	}
	return nil, errors.Join(others.queryErr, others.promotedErr)
}

// strongestTLS is the first of the strongest settings whose files this node has, but for a
// client's certificate. There is no way down to weaker ones.
func strongestTLS(usual []model.SourceTLS, datadir string) (model.SourceTLS, error) {
	most := 0
	for _, t := range usual {
		most = max(most, t.Strength())
	}
	if most == 0 {
		return model.SourceTLS{}, nil
	}
	lacks := ""
	for _, t := range usual {
		if t.Strength() < most {
			continue
		}
		if lacks = firstMissingTrustFile(datadir, t); lacks == "" {
			return t, nil
		}
	}
	return model.SourceTLS{}, fmt.Errorf("%w: the other replicas verify their source's certificate with %s, which is missing: copy it from one of them", errNoAccount, lacks)
}

// mergeOwnTLS is t, and no weaker than what this server had itself as far as that is still here.
// Another node's certificate is left out where it is not here: whether one is needed, the source says.
func mergeOwnTLS(t model.SourceTLS, own *model.SourceTLS, datadir string) model.SourceTLS {
	if own != nil && own.TLS {
		if own.Strength() > t.Strength() && firstMissingTrustFile(datadir, *own) == "" {
			t = *own
		}
		t.TLSVersion, t.TLSCipher = cmp.Or(t.TLSVersion, own.TLSVersion), cmp.Or(t.TLSCipher, own.TLSCipher)
		t.TLSCiphersuites = cmp.Or(t.TLSCiphersuites, own.TLSCiphersuites)
		if own.TLSCert != "" && firstMissingFile(datadir, own.TLSCert, own.TLSKey) == "" {
			t.TLSCert, t.TLSKey = own.TLSCert, own.TLSKey
		}
	}
	if firstMissingFile(datadir, t.TLSCert, t.TLSKey) != "" {
		t.TLSCert, t.TLSKey = "", ""
	}
	return t
}

// firstMissingTrustFile is the first file that is not here of those by which a source is verified.
func firstMissingTrustFile(datadir string, t model.SourceTLS) string {
	return firstMissingFile(datadir, t.TLSCA, t.TLSCAPath, t.TLSCRL, t.TLSCRLPath)
}

// firstMissingFile is the first of a server's paths at which nothing is.
func firstMissingFile(datadir string, paths ...string) string {
	for _, path := range paths {
		if path == "" {
			continue
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(datadir, path)
		}
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return path
		}
	}
	return ""
}
