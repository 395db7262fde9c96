package mysql

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/config/secret"
)

// IdentifiedClause gives an account its password in a statement that may get into the binary log.
// MySQL writes a hash there by itself; MariaDB writes what it is told.
func IdentifiedClause(flavor string, password secret.Secret) string {
	if flavor != flavorMariaDB {
		return " IDENTIFIED BY " + quote.Literal(password.Reveal())
	}
	return identifiedByHash + quote.Literal(nativePasswordHash(password))
}

const identifiedByHash = " IDENTIFIED BY PASSWORD "

// AllowPasswordHashes prepares statements for a script that runs in one session. MariaDB refuses a password hash while
// a plugin validates passwords, so strict_password_validation is turned off around the statements that contain one.
func AllowPasswordHashes(statements []string) []string {
	hasHash := func(i int) bool {
		return i >= 0 && i < len(statements) && strings.Contains(statements[i], identifiedByHash)
	}

	var out []string
	for i, text := range statements {
		if hasHash(i) && !hasHash(i-1) {
			out = append(out, "SET @s=@@GLOBAL.strict_password_validation", "SET GLOBAL strict_password_validation=OFF")
		}
		out = append(out, text)
		if hasHash(i) && !hasHash(i+1) {
			out = append(out, "SET GLOBAL strict_password_validation=@s")
		}
	}
	return out
}

// nativePasswordHash is a password as mysql_native_password keeps it.
func nativePasswordHash(password secret.Secret) string {
	once := sha1.Sum([]byte(password.Reveal()))  //nolint:gosec // the plugin's choice
	return fmt.Sprintf("*%X", sha1.Sum(once[:])) //nolint:gosec // the same
}

// newStoredSHA2Hash is a password as caching_sha2_password stores it, with a new salt and MySQL's default number of rounds.
func newStoredSHA2Hash(password secret.Secret) string {
	const saltLength, thousandsOfRounds = 20, 5
	salt := rand.Text()[:saltLength]
	return fmt.Sprintf("$A$%03X$%s%s", thousandsOfRounds, salt, shaCrypt([]byte(password.Reveal()), []byte(salt), 1000*thousandsOfRounds))
}

func accountAtAnyHost(user string) string { return quote.Literal(user) + "@'%'" }

// CreateAccountSQL returns the statements that create user@'%', or give it this password. The server's password
// policy applies to the account.
func CreateAccountSQL(flavor, user string, password secret.Secret) []string {
	return createOrAlterUser(accountAtAnyHost(user) + IdentifiedClause(flavor, password))
}

func createOrAlterUser(definition string) []string {
	return []string{"CREATE USER IF NOT EXISTS " + definition, "ALTER USER " + definition}
}

// CreateReplicationAccountSQL returns the statements that create user@'%' as a replication account that never
// expires, or give it this password. They discard a secondary password, and keep a lock.
func CreateReplicationAccountSQL(flavor, user string, password secret.Secret) []string {
	return replicationAccountSQL(flavor, user, IdentifiedClause(flavor, password))
}

// CreateReplicationAccountByHashSQL is CreateReplicationAccountSQL for MySQL with a hash, which validate_password does
// not check. The account gets the plugin caching_sha2_password, whatever the server's default is.
func CreateReplicationAccountByHashSQL(user string, password secret.Secret) []string {
	return replicationAccountSQL(flavorMySQL, user, " IDENTIFIED WITH caching_sha2_password AS "+quote.Literal(newStoredSHA2Hash(password)))
}

func replicationAccountSQL(flavor, user, identified string) []string {
	out := createOrAlterUser(accountAtAnyHost(user) + identified + neverExpires)
	if flavor != flavorMariaDB {
		out = append(out, "ALTER USER "+accountAtAnyHost(user)+" DISCARD OLD PASSWORD")
	}
	return append(out, "GRANT REPLICATION SLAVE ON *.* TO "+accountAtAnyHost(user))
}

// ReplicationAccount is what a server has stored of an account at host '%'. Two are equal where
// nothing has changed in between.
type ReplicationAccount struct {
	User       string
	Exists     bool
	Replicates bool // it has REPLICATION SLAVE

	plugin               string
	hash                 secret.Secret
	expired, requiresTLS bool
}

// ReplicationAccount reads it, with one statement.
func (s *Server) ReplicationAccount(ctx context.Context, user string) (ReplicationAccount, error) {
	return inSession(ctx, s, func(ss *session) (ReplicationAccount, error) {
		rows, err := ss.query(ctx, "read the replication account", `SELECT plugin, authentication_string AS hash, password_expired AS expired,
			Repl_slave_priv AS replicates, ssl_type AS tls FROM mysql.user WHERE User = ? AND Host = '%'`, user)
		if err != nil || len(rows) == 0 {
			return ReplicationAccount{User: user}, err
		}
		r := rows[0]
		return ReplicationAccount{User: user, Exists: true, Replicates: r.text("replicates") == "Y",
			plugin: r.text("plugin"), hash: secret.New(r.text("hash")), expired: r.text("expired") == "Y", requiresTLS: r.text("tls") != ""}, r.err()
	})
}

// What MySQL answers to a login only once the password was right: the account is locked, or the
// server in offline_mode. And to one that has to get another: it has expired, or takes none.
var (
	rightPasswordErrnos = []uint16{3118, 3032}
	wrongPasswordErrnos = []uint16{errnoAccessDenied, 1862, 1698}
)

// HasPassword says whether that is the account's password. Where MySQL keeps it in an unusual
// form that takes a login over the socket, which an account that wants a certificate never lets in.
func (s *Server) HasPassword(ctx context.Context, a ReplicationAccount, password secret.Secret) (bool, error) {
	if !a.Exists || a.expired {
		return false, nil
	}
	flavor, err := inSession(ctx, s, func(ss *session) (string, error) { return ss.version.flavor, nil })
	if err != nil || flavor == flavorMariaDB {
		return a.plugin == "mysql_native_password" && a.hash.Reveal() == nativePasswordHash(password), err
	}
	if is, known := matchesSHA2Hash(a.hash.Reveal(), password.Reveal()); known {
		return is, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	conf := driverConfig(Options{Socket: s.opts.Socket, User: a.User})
	conf.Params = nil  // it may set none of them
	if a.requiresTLS { // REQUIRE SSL holds for the socket too
		conf.TLSConfig = "preferred"
	}
	conn, err := connector{s, conf}.logIn(ctx, password)
	switch {
	case err == nil:
		_ = conn.Close()
		return true, nil
	case slices.Contains(rightPasswordErrnos, errno(err)):
		return true, nil
	case slices.Contains(wrongPasswordErrnos, errno(err)):
		return false, nil
	}
	return false, wrapError("log in as "+a.User, redactPassword(s.classify(err), password))
}

// WriteReplicationAccount runs CreateReplicationAccountSQL through the binary log. It refuses a server
// that is closed to writers, which would let this account write all the same on MariaDB.
func (s *Server) WriteReplicationAccount(ctx context.Context, user string, password secret.Secret) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // nobody else gets a session that is logged
	if err := ss.logAccountChanges(ctx); err != nil {
		return err
	}
	return writeReplicationAccount(ss.version.flavor, user, password, func(text string) error {
		switch err := ss.requireReadOnly(ctx); {
		case err == nil:
			return errors.New("write the account " + user + ": the server is read-only")
		case !errors.Is(err, errPromoted):
			return err
		}
		return ss.execAccountStatement(ctx, "write the account "+user, text)
	})
}

// writeReplicationAccount passes each statement to run. A derived password cannot be made to fit a policy, so it
// falls back to a hash if MySQL rejects the password. The password comes first because that keeps the account's plugin.
func writeReplicationAccount(flavor, user string, password secret.Secret, run func(text string) error) error {
	runAll := func(statements []string) error {
		for _, text := range statements {
			if err := run(text); err != nil {
				return err
			}
		}
		return nil
	}

	const notValidPassword = 1819
	err := runAll(CreateReplicationAccountSQL(flavor, user, password))
	if flavor != flavorMariaDB && errno(err) == notValidPassword {
		err = runAll(CreateReplicationAccountByHashSQL(user, password))
	}
	return redactPassword(err, password)
}

// WriteReplicationAccountLocally is WriteReplicationAccount without the binary log, so it waits for no replica.
func (s *Server) WriteReplicationAccountLocally(ctx context.Context, user string, password secret.Secret) error {
	return s.withSession(ctx, func(ss *session) error {
		return writeReplicationAccount(ss.version.flavor, user, password, func(text string) error {
			return ss.execAccountStatement(ctx, "write the account "+user, text)
		})
	})
}

// SetOwnPassword changes that of the Server's own account, in this server alone.
func (s *Server) SetOwnPassword(ctx context.Context, password secret.Secret) error {
	return s.withSession(ctx, func(ss *session) error {
		text := "ALTER USER " + quote.Literal(s.opts.User) + "@'localhost'" + IdentifiedClause(ss.version.flavor, password) + neverExpires
		return redactPassword(ss.execAccountStatement(ctx, "change the password of the sidecar's account", text), password)
	})
}

// execAccountStatement runs a statement that may have Identified in it. MariaDB takes no hash while a
// plugin checks passwords, unless it is told to; its appliers always do.
func (ss *session) execAccountStatement(ctx context.Context, what, text string) error {
	refusals := []uint16{1290, 1396} // ER_OPTION_PREVENTS_STATEMENT; ALTER USER makes ER_CANNOT_USER of it (10.11)
	err := ss.exec(ctx, changeTimeout, what, text)
	if ss.version.flavor != flavorMariaDB || !slices.Contains(refusals, errno(err)) {
		return err
	}
	strict, unknown := ss.queryScalar(ctx, "read strict_password_validation", "SELECT @@GLOBAL.strict_password_validation AS answer")
	if unknown != nil || !isYes(strict) { // it is refused for something else
		return errors.Join(err, unknown)
	}
	err = ss.run(ctx, changeTimeout, statement{what: "turn off strict_password_validation temporarily", text: "SET GLOBAL strict_password_validation = OFF"}, statement{what: what, text: text})
	ctx = context.WithoutCancel(ctx)
	return errors.Join(err, ss.server.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, changeTimeout, "restore strict_password_validation", "SET GLOBAL strict_password_validation = ON")
	}))
}

// SessionsOf are the ids of the sessions that are logged in by that name, those of replicas too.
func (s *Server) SessionsOf(ctx context.Context, user string) ([]uint64, error) {
	return inSession(ctx, s, func(ss *session) ([]uint64, error) {
		rows, err := ss.query(ctx, "list sessions", "SELECT ID AS id FROM "+ss.version.syntax().processListTable+" WHERE USER = ?", user)
		if err != nil {
			return nil, err
		}
		var ids []uint64
		for _, r := range rows {
			ids = append(ids, r.unsigned("id"))
		}
		return ids, rows.err()
	})
}

// KillSessions kills them; one that has gone by itself is fine.
func (s *Server) KillSessions(ctx context.Context, ids []uint64) error {
	const noSuchThread = 1094
	return s.withSession(ctx, func(ss *session) error {
		for _, id := range ids {
			if err := ss.exec(ctx, changeTimeout, "kill a session", "KILL CONNECTION ?", id); err != nil && errno(err) != noSuchThread {
				return err
			}
		}
		return nil
	})
}

// IsPrivilegeError says that a statement was refused for a right that the Server's account has not.
func IsPrivilegeError(err error) bool { return slices.Contains([]uint16{1044, 1227, 1410}, errno(err)) }

// matchesSHA2Hash says whether a hash of caching_sha2_password is that of a password. Known is false for
// another form than the usual one: $A$, thousands of rounds in three digits, $, 20 bytes of salt.
func matchesSHA2Hash(hash, password string) (is, known bool) {
	const salt, sum, end = 7, 27, 70
	if len(hash) != end || hash[:3] != "$A$" {
		return false, false
	}
	thousands, err := strconv.ParseUint(hash[3:6], 16, 16)
	return err == nil && shaCrypt([]byte(password), []byte(hash[salt:sum]), 1000*int(thousands)) == hash[sum:], err == nil
}

// shaCrypt is Ulrich Drepper's "Unix crypt using SHA-256", without its limit on the salt.
func shaCrypt(password, salt []byte, rounds int) string {
	sum := func(parts ...[]byte) []byte {
		s := sha256.Sum256(bytes.Join(parts, nil))
		return s[:]
	}
	asLong := func(b, as []byte) []byte { return bytes.Repeat(b, len(as)/len(b)+1)[:len(as)] }
	either := func(first bool, a, b []byte) []byte {
		if first {
			return a
		}
		return b
	}
	alternate := sum(password, salt, password)
	parts := [][]byte{password, salt, asLong(alternate, password)}
	for n := len(password); n > 0; n >>= 1 {
		parts = append(parts, either(n&1 == 1, alternate, password))
	}
	digest := sum(parts...)
	p, s := asLong(sum(bytes.Repeat(password, len(password))), password), asLong(sum(bytes.Repeat(salt, 16+int(digest[0]))), salt)
	for i := range rounds {
		digest = sum(either(i%2 == 1, p, digest), either(i%3 != 0, s, nil), either(i%7 != 0, p, nil), either(i%2 == 1, digest, p))
	}
	const digits = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	var out []byte
	put := func(high, middle, low byte, n int) {
		for word := int(high)<<16 | int(middle)<<8 | int(low); n > 0; n, word = n-1, word>>6 {
			out = append(out, digits[word&63])
		}
	}
	for i := range 10 {
		put(digest[21*i%30], digest[(21*i+10)%30], digest[(21*i+20)%30], 4)
	}
	put(0, digest[31], digest[30], 3)
	return string(out)
}
