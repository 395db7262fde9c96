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
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// NextSource returns the configuration with which this node should replicate from the recorded primary.
//
// It uses the first account that the primary accepts. It tries the server's own account, the one in the configuration
// key mysql.replication, those of the other replicas, and then the one that the primary used as a replica. If none is
// accepted, the result lists all accounts that the sidecar could not test, in the same order, for mysqld to try.
func (o *Options) NextSource(
	ctx context.Context, self state.Observation, primary *model.PeerState, view state.View,
) (mysql.SourceConfig, error) {
	return o.SourceFor(ctx, self, primary, view, o.removedSettings())
}

// SourceFor is [Options.NextSource] for the caller that keeps the removed settings itself. removed may be nil.
func (o *Options) SourceFor(
	ctx context.Context, self state.Observation, primary *model.PeerState, view state.View, removed *mysql.SourceConfig,
) (mysql.SourceConfig, error) {
	return o.nextSource(ctx, self, primary, view, removed, o.Server)
}

// nextSource returns the configuration with which this node should replicate from primary. It tries the known
// replication accounts through tester, and uses the first that primary accepts. If none is accepted, the result lists
// the accounts that the sidecar could not test, for mysqld to try. It fails if there are no such accounts either.
// [Options.NextSource] gives the order of the accounts.
func (o *Options) nextSource(
	ctx context.Context, self state.Observation, primary *model.PeerState, view state.View, removed *mysql.SourceConfig,
	tester mysqld.LoginTester,
) (mysql.SourceConfig, error) {
	if primary == nil || !primary.Observation.Reachable {
		return mysql.SourceConfig{}, errors.New("cannot get the primary's address: the primary is unreachable")
	}
	choice := &accountChoice{tester: tester}

	// A replica keeps its settings, such as its delay, filters and TLS.
	hasSource := self.Source() != nil
	if hasSource {
		current, err := o.Server.SourceConfig(ctx)
		if err != nil {
			return current, err
		}
		choice.source, err = withAddress(o.WithCredentials(current), primary.Observation.Address)
		if err != nil {
			return choice.source, err
		}
		if choice.tryLogin(ctx, mysql.Login{User: choice.source.User, Password: choice.source.Password}) {
			return choice.source, nil
		}
	}

	others := o.fetchReplicaAccounts(ctx, view, primary.Report.Node)
	logins := o.candidateLogins(others)
	if !hasSource && removed != nil {
		var err error
		if choice.source, err = withAddress(*removed, primary.Observation.Address); err != nil {
			return choice.source, err
		}
		choice.source.SourceTLS = o.TLS.applyTo(removed.SourceTLS)
	} else if !hasSource && len(logins) > 0 {
		source, err := o.newSourceConfig(ctx, self, primary, logins[0], others, tester)
		if err != nil {
			return mysql.SourceConfig{}, err
		}
		choice.source = source
	}

	for _, login := range logins {
		if choice.tryLogin(ctx, login) {
			return choice.source, nil
		}
	}

	source, err := choice.fallback(cmp.Or(others.queryErr, others.promotedErr))
	if err != nil {
		err = cmp.Or(o.explainRefusal(choice, others), err)
	}
	return source, err
}

func (o *Options) removedSettings() *mysql.SourceConfig {
	if o.RemovedSettings == nil {
		return nil
	}
	return o.RemovedSettings()
}

// candidateLogins returns the configured login and those of the other nodes, in the order in which to try them. It
// omits those without a user or password.
func (o *Options) candidateLogins(others replicaAccounts) []mysql.Login {
	logins := []mysql.Login{{User: o.User, Password: o.ConfiguredPassword()}}
	for _, account := range append(slices.Clip(others.reported), others.promoted) {
		logins = append(logins, mysql.Login{User: account.User, Password: secret.New(account.Password)})
	}
	return slices.DeleteFunc(logins, func(l mysql.Login) bool { return l.User == "" || l.Password.IsZero() })
}

// replicaAccounts holds the replication accounts of the other nodes.
type replicaAccounts struct {
	reported []model.ReplicationAccount
	queryErr error // why some replicas have not reported theirs
	// promoted is the account that the primary used as a replica. It may be outdated, so it is tried last.
	promoted    model.ReplicationAccount
	promotedErr error
}

// fetchReplicaAccounts asks the other nodes for their replication accounts. The live replicas' accounts are returned in
// accounts.reported. accounts.promoted is the account that the primary last used as a replica. A primary that still has
// a source and is not yet writable appears in both.
func (o *Options) fetchReplicaAccounts(ctx context.Context, view state.View, primary string) replicaAccounts {
	var accounts replicaAccounts
	accounts.promoted, accounts.promotedErr = o.FetchAccount(ctx, primary)

	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		node := view.Nodes[name]
		isWritablePrimary := name == primary && node.Writable
		if name == view.Self || isWritablePrimary || !node.Alive || node.Channels == 0 {
			continue
		}

		account, err := accounts.promoted, accounts.promotedErr
		if name != primary {
			account, err = o.FetchAccount(ctx, name)
		}
		accounts.queryErr = errors.Join(accounts.queryErr, err)
		if err == nil {
			accounts.reported = append(accounts.reported, account)
		}
	}
	return accounts
}

// accountChoice tries accounts with one source configuration, and collects the outcomes.
type accountChoice struct {
	tester   mysqld.LoginTester
	source   mysql.SourceConfig
	tried    []mysql.Login
	untested []mysql.Login // the logins that only mysqld itself can test
	refused  error         // the source's refusals
	failed   error         // other errors, which would stop mysqld from connecting too
}

// tryLogin puts login into c.source, and reports whether the source accepts it. It tries no login twice.
func (c *accountChoice) tryLogin(ctx context.Context, login mysql.Login) bool {
	if slices.Contains(c.tried, login) {
		return false
	}
	c.tried = append(c.tried, login)

	c.source.User, c.source.Password = login.User, login.Password
	err := c.tester.TryLogin(ctx, c.source)
	switch {
	case errors.Is(err, mysql.ErrLoginUntested):
		// A password is empty if it could not be read. Using it would overwrite the stored one.
		if !login.Password.IsZero() {
			c.untested = append(c.untested, login)
		}
	case errors.Is(err, mysql.ErrLoginRefused):
		c.refused = errors.Join(c.refused, err)
	default:
		c.failed = errors.Join(c.failed, err)
	}
	return err == nil
}

// fallback returns the replication settings to use after the source has accepted none of the accounts. The settings
// list the accounts that the sidecar could not test, for mysqld to try. If there are no such accounts, it returns an
// error. That error includes queryErr, the failure to ask other nodes for their accounts.
func (c *accountChoice) fallback(queryErr error) (mysql.SourceConfig, error) {
	if len(c.untested) > 0 {
		c.source.User, c.source.Password = c.untested[0].User, c.untested[0].Password
		c.source.FallbackLogins = c.untested[1:]
		return c.source, nil
	}

	if c.failed != nil || queryErr != nil {
		return mysql.SourceConfig{}, errors.Join(c.refused, c.failed, queryErr)
	}
	return mysql.SourceConfig{}, fmt.Errorf("%w that the primary accepts: set mysql.replication (%w)",
		errNoAccount, errors.Join(c.refused, errors.New("no other node provided one")))
}

// withAddress returns source with the host and port of address.
func withAddress(source mysql.SourceConfig, address string) (mysql.SourceConfig, error) {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		source.Host = host
		source.Port, err = strconv.Atoi(port)
	}
	if err != nil {
		return source, fmt.Errorf("get the primary's address: %w", err)
	}
	return source, nil
}

// These make a server that had no source reconnect soon after a restart of the primary, and keep trying for 100 days.
// MySQL's defaults are one minute and, since 8.4, only ten attempts. MariaDB's master_retry_count is left alone,
// because it is either high or an operator's choice.
const (
	connectRetry = 10 // seconds
	retryCount   = 864_000
)

// mariaDBVerifiesTLSSince is the first version of MariaDB that can verify a source's certificate without a CA, by means
// of the password. It does so by default.
const mariaDBVerifiesTLSSince = 110400

// verifiesTLSWithoutCA reports whether a server's version supports verifying a source's certificate without a CA.
func verifiesTLSWithoutCA(obs state.Observation) bool {
	return obs.Flavor == "mariadb" && obs.VersionNumber >= mariaDBVerifiesTLSSince
}

// newSourceConfig builds the replication settings for a server that has no source, such as a former primary.
//
// It copies the TLS settings of the other replicas, with this node's own files. Even if those use no TLS, it enables TLS
// when the primary offers it. If the other replicas' settings are unknown, certificate verification follows the server's default.
func (o *Options) newSourceConfig(
	ctx context.Context, self state.Observation, primary *model.PeerState, login mysql.Login, others replicaAccounts,
	tester mysqld.LoginTester,
) (mysql.SourceConfig, error) {
	source, err := withAddress(mysql.SourceConfig{
		User:         login.User,
		Password:     login.Password,
		AutoPosition: true,
		ConnectRetry: connectRetry,
	}, primary.Observation.Address)
	if err != nil {
		return source, err
	}
	if self.Flavor == "mysql" {
		source.RetryCount = retryCount
	}

	lastSeen, _ := o.LastSeenReader.LastSeen() // zero if the record is lost
	clusterTLS, err := clusterTLSSettings(others, lastSeen.TLS)
	if err != nil {
		return source, fmt.Errorf("ask for the TLS settings of the other replicas: %w", err)
	}
	for i, tls := range clusterTLS {
		if tls.TLS { // the other nodes' paths need not exist here if this node has its own
			clusterTLS[i] = o.TLS.applyTo(tls)
		}
	}
	source.SourceTLS, err = strongestTLS(clusterTLS, self.Datadir)
	if err != nil {
		return source, err
	}

	hasCA := source.TLSCA != "" || source.TLSCAPath != ""
	if !hasCA && verifiesTLSWithoutCA(primary.Observation) && !verifiesTLSWithoutCA(self) {
		source.TLSVerify = false // this server's version cannot verify a certificate without a CA
	}
	source.SourceTLS = mergeOwnTLS(source.SourceTLS, lastSeen.TLS, self.Datadir)
	if !source.TLS {
		source.TLSVerify = len(clusterTLS) == 0 && verifiesTLSWithoutCA(self) && verifiesTLSWithoutCA(primary.Observation)
	}
	source.SourceTLS = o.TLS.applyTo(source.SourceTLS)
	if source.TLS {
		return source, nil
	}

	source.TLS, err = tester.OffersTLS(ctx, source)
	source.TLSVerify = source.TLSVerify && source.TLS
	return source, err
}

// clusterTLSSettings returns the TLS settings with which the other replicas replicate. If none reports any, it falls
// back to the settings that the primary and this node (ownTLS) last used as replicas. Those are only a fallback because
// their CA may have been retired since. If there are no settings at all, it returns the errors of the nodes that did
// not answer, because those nodes may use TLS.
func clusterTLSSettings(others replicaAccounts, ownTLS *model.SourceTLS) ([]model.SourceTLS, error) {
	var settings []model.SourceTLS
	add := func(tls *model.SourceTLS) {
		if tls != nil {
			settings = append(settings, *tls)
		}
	}

	for _, account := range others.reported {
		add(account.TLS)
	}
	if len(settings) > 0 {
		return settings, nil
	}

	add(others.promoted.TLS)
	add(ownTLS)
	if len(settings) > 0 {
		return settings, nil
	}
	return nil, errors.Join(others.queryErr, others.promotedErr)
}

// strongestTLS picks the strictest of the candidate TLS settings. Among equally strict ones, it returns the first whose
// CA and CRL files exist on this node. If all of those lack a file, it fails rather than fall back to weaker settings.
// It returns zero settings if no candidate uses TLS.
func strongestTLS(candidates []model.SourceTLS, datadir string) (model.SourceTLS, error) {
	maxStrength := 0
	for _, tls := range candidates {
		maxStrength = max(maxStrength, tls.Strength())
	}
	if maxStrength == 0 {
		return model.SourceTLS{}, nil
	}

	missingFile := ""
	for _, tls := range candidates {
		if tls.Strength() < maxStrength {
			continue
		}
		missingFile = firstMissingTrustFile(datadir, tls)
		if missingFile == "" {
			return tls, nil
		}
	}
	return model.SourceTLS{}, fmt.Errorf("%w: the other replicas verify their source's certificate with %s, which is missing: copy it from one of them, or set mysql.replication.tls.ca",
		errNoAccount, missingFile)
}

// mergeOwnTLS returns tls combined with ownTLS, the settings that this server last used as a replica. ownTLS replaces
// tls if it is stricter and its CA and CRL files still exist. ownTLS also supplies the client certificate, and any TLS
// versions and ciphers that tls leaves empty. A client certificate whose files are not on this node is dropped. The
// source will then refuse the login if it requires one.
func mergeOwnTLS(tls model.SourceTLS, ownTLS *model.SourceTLS, datadir string) model.SourceTLS {
	if ownTLS != nil && ownTLS.TLS {
		if ownTLS.Strength() > tls.Strength() && firstMissingTrustFile(datadir, *ownTLS) == "" {
			tls = *ownTLS
		}
		tls.TLSVersion = cmp.Or(tls.TLSVersion, ownTLS.TLSVersion)
		tls.TLSCipher = cmp.Or(tls.TLSCipher, ownTLS.TLSCipher)
		tls.TLSCiphersuites = cmp.Or(tls.TLSCiphersuites, ownTLS.TLSCiphersuites)
		if ownTLS.TLSCert != "" && firstMissingFile(datadir, ownTLS.TLSCert, ownTLS.TLSKey) == "" {
			tls.TLSCert, tls.TLSKey = ownTLS.TLSCert, ownTLS.TLSKey
		}
	}

	if firstMissingFile(datadir, tls.TLSCert, tls.TLSKey) != "" {
		tls.TLSCert, tls.TLSKey = "", ""
	}
	return tls
}

// firstMissingTrustFile returns the first CA or CRL path of the settings that does not exist on this node, or "".
func firstMissingTrustFile(datadir string, t model.SourceTLS) string {
	return firstMissingFile(datadir, t.TLSCA, t.TLSCAPath, t.TLSCRL, t.TLSCRLPath)
}

// firstMissingFile returns the first path that does not exist, or "". Relative paths are resolved against datadir.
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
