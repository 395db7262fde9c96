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

// IdentifiedClause returns the clause that sets an account's password in a statement that may reach the binary log.
// MySQL replaces the password with a hash there. MariaDB logs the statement as it is, so it is given the hash.
func IdentifiedClause(flavor string, password secret.Secret) string {
	if flavor != flavorMariaDB {
		return " IDENTIFIED BY " + quote.Literal(password.Reveal())
	}
	return identifiedByHash + quote.Literal(nativePasswordHash(password))
}

const identifiedByHash = " IDENTIFIED BY PASSWORD "

// AllowPasswordHashes returns the statements with strict_password_validation turned off before those that contain a
// password hash, and restored after them. MariaDB otherwise refuses a hash while a plugin validates passwords. The
// result must run in one session, because a user variable holds the old value.
func AllowPasswordHashes(statements []string) []string {
	hasHash := func(i int) bool {
		return i >= 0 && i < len(statements) && strings.Contains(statements[i], identifiedByHash)
	}

	var result []string
	for i, text := range statements {
		if hasHash(i) && !hasHash(i-1) {
			result = append(result, "SET @s=@@GLOBAL.strict_password_validation", "SET GLOBAL strict_password_validation=OFF")
		}
		result = append(result, text)
		if hasHash(i) && !hasHash(i+1) {
			result = append(result, "SET GLOBAL strict_password_validation=@s")
		}
	}
	return result
}

// nativePasswordHash returns a password's hash as mysql_native_password stores it.
func nativePasswordHash(password secret.Secret) string {
	firstPass := sha1.Sum([]byte(password.Reveal()))  //nolint:gosec // the plugin prescribes SHA-1
	return fmt.Sprintf("*%X", sha1.Sum(firstPass[:])) //nolint:gosec // the plugin prescribes SHA-1
}

// newStoredSHA2Hash returns a password's hash as caching_sha2_password stores it, with a new salt and MySQL's default
// number of rounds.
func newStoredSHA2Hash(password secret.Secret) string {
	const saltLength, thousandsOfRounds = 20, 5
	salt := rand.Text()[:saltLength]
	return fmt.Sprintf("$A$%03X$%s%s", thousandsOfRounds, salt, shaCrypt([]byte(password.Reveal()), []byte(salt), 1000*thousandsOfRounds))
}

// accountAtAnyHost returns the account name 'user'@'%', quoted for SQL.
func accountAtAnyHost(user string) string { return quote.Literal(user) + "@'%'" }

// CreateAccountSQL returns the statements that create user@'%' with this password, or set the password if the account
// exists. The server's password policy applies to the account.
func CreateAccountSQL(flavor, user string, password secret.Secret) []string {
	return createOrAlterUserSQL(accountAtAnyHost(user) + IdentifiedClause(flavor, password))
}

// createOrAlterUserSQL returns the statements that create an account, or update it if it exists. definition is the
// account's quoted name, followed by its options.
func createOrAlterUserSQL(definition string) []string {
	return []string{"CREATE USER IF NOT EXISTS " + definition, "ALTER USER " + definition}
}

// CreateReplicationAccountSQL returns the statements that create user@'%' as a replication account whose password never
// expires. If the account exists, they set its password and discard a secondary password. A locked account stays
// locked.
func CreateReplicationAccountSQL(flavor, user string, password secret.Secret) []string {
	return replicationAccountSQL(flavor, user, IdentifiedClause(flavor, password))
}

// CreateReplicationAccountByHashSQL returns the MySQL statements that create or update the replication account
// user@'%'. Unlike CreateReplicationAccountSQL, they contain the password's hash, which validate_password does not
// check. The account gets the plugin caching_sha2_password, whatever the server's default is.
func CreateReplicationAccountByHashSQL(user string, password secret.Secret) []string {
	return replicationAccountSQL(flavorMySQL, user, " IDENTIFIED WITH caching_sha2_password AS "+quote.Literal(newStoredSHA2Hash(password)))
}

// replicationAccountSQL returns the statements that create or update the replication account user@'%'. identified is
// the IDENTIFIED clause that sets its password.
func replicationAccountSQL(flavor, user, identified string) []string {
	result := createOrAlterUserSQL(accountAtAnyHost(user) + identified + neverExpires)
	if flavor != flavorMariaDB {
		result = append(result, "ALTER USER "+accountAtAnyHost(user)+" DISCARD OLD PASSWORD")
	}
	return append(result, "GRANT REPLICATION SLAVE ON *.* TO "+accountAtAnyHost(user))
}

// ReplicationAccount is what a server has stored about an account at host '%'. Two values are equal if the account has
// not changed between the two reads.
type ReplicationAccount struct {
	User       string
	Exists     bool
	Replicates bool // it has REPLICATION SLAVE

	plugin      string
	hash        secret.Secret
	expired     bool
	requiresTLS bool
}

// ReplicationAccount reads the account user@'%' with one statement.
func (s *Server) ReplicationAccount(ctx context.Context, user string) (ReplicationAccount, error) {
	return inSession(ctx, s, func(ss *session) (ReplicationAccount, error) {
		rows, err := ss.query(ctx, "read the replication account", `SELECT plugin, authentication_string AS hash, password_expired AS expired,
			Repl_slave_priv AS replicates, ssl_type AS tls FROM mysql.user WHERE User = ? AND Host = '%'`, user)
		if err != nil || len(rows) == 0 {
			return ReplicationAccount{User: user}, err
		}

		r := rows[0]
		return ReplicationAccount{
			User:        user,
			Exists:      true,
			Replicates:  r.text("replicates") == "Y",
			plugin:      r.text("plugin"),
			hash:        secret.New(r.text("hash")),
			expired:     r.text("expired") == "Y",
			requiresTLS: r.text("tls") != "",
		}, r.err()
	})
}

var (
	// rightPasswordErrnos are login errors that MySQL returns only after it has accepted the password: the account is
	// locked, or the server is in offline_mode.
	rightPasswordErrnos = []uint16{3118, 3032}
	// wrongPasswordErrnos mean that the account needs a new password: the password is wrong or has expired, or the
	// account does not use one.
	wrongPasswordErrnos = []uint16{errnoAccessDenied, 1862, 1698}
)

// HasPassword reports whether password is the account's password, and has not expired. It normally compares hashes. If
// MySQL stores the password in an unusual form, HasPassword tries to log in over the socket instead. Such a login never
// succeeds for an account that requires a client certificate.
func (s *Server) HasPassword(ctx context.Context, account ReplicationAccount, password secret.Secret) (bool, error) {
	if !account.Exists || account.expired {
		return false, nil
	}

	flavor, err := inSession(ctx, s, func(ss *session) (string, error) { return ss.version.flavor, nil })
	if err != nil || flavor == flavorMariaDB {
		return account.plugin == "mysql_native_password" && account.hash.Reveal() == nativePasswordHash(password), err
	}
	if matches, knownFormat := matchesSHA2Hash(account.hash.Reveal(), password.Reveal()); knownFormat {
		return matches, nil
	}
	return s.checkPasswordByLogin(ctx, account, password)
}

// checkPasswordByLogin reports whether MySQL accepts the password in a login over the socket.
func (s *Server) checkPasswordByLogin(ctx context.Context, account ReplicationAccount, password secret.Secret) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()

	conf := driverConfig(Options{Socket: s.opts.Socket, User: account.User})
	conf.Params = nil // the account lacks the privileges to set the session variables
	if account.requiresTLS {
		conf.TLSConfig = "preferred" // REQUIRE SSL applies to the socket too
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
	return false, wrapError("log in as "+account.User, redactPassword(s.classify(err), password))
}

// WriteReplicationAccount creates or updates the replication account user@'%', and writes that to the binary log. It
// fails on a read-only server. It checks read_only before each statement, because MariaDB would let the sidecar's
// account write despite read_only.
func (s *Server) WriteReplicationAccount(ctx context.Context, user string, password secret.Secret) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // no other caller may get a session that writes to the binary log

	if err := ss.logAccountChanges(ctx); err != nil {
		return err
	}

	return writeReplicationAccount(ss.version.flavor, user, password, func(text string) error {
		err := ss.requireReadOnly(ctx)
		if err == nil {
			return errors.New("write the account " + user + ": the server is read-only")
		}
		if isWritable := errors.Is(err, errPromoted); !isWritable {
			return err
		}
		return ss.execAccountStatement(ctx, "write the account "+user, text)
	})
}

// writeReplicationAccount creates or updates the replication account, and calls run to execute each statement. It first
// sends the password in clear text, which keeps the account's authentication plugin. If MySQL's password policy rejects
// the password, it sends a hash instead. resilver derives this password automatically, so nobody can choose one that
// fits the policy.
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

// WriteReplicationAccountLocally creates or updates the replication account user@'%' on this server only. It writes no
// binary log, so it waits for no semi-sync replica.
func (s *Server) WriteReplicationAccountLocally(ctx context.Context, user string, password secret.Secret) error {
	return s.withSession(ctx, func(ss *session) error {
		return writeReplicationAccount(ss.version.flavor, user, password, func(text string) error {
			return ss.execAccountStatement(ctx, "write the account "+user, text)
		})
	})
}

// SetOwnPassword changes the password of the account that the Server logs in with. The change is not replicated.
func (s *Server) SetOwnPassword(ctx context.Context, password secret.Secret) error {
	return s.withSession(ctx, func(ss *session) error {
		text := "ALTER USER " + quote.Literal(s.opts.User) + "@'localhost'" + IdentifiedClause(ss.version.flavor, password) + neverExpires
		return redactPassword(ss.execAccountStatement(ctx, "change the password of the sidecar's account", text), password)
	})
}

// execAccountStatement runs an account statement, such as CREATE USER, that may set a password by its hash. MariaDB
// refuses a hash while a plugin validates passwords. The statement is then retried with strict_password_validation
// turned off. Replicas need no such step, because MariaDB's appliers always accept a hash.
func (ss *session) execAccountStatement(ctx context.Context, what, text string) error {
	// 1290 is ER_OPTION_PREVENTS_STATEMENT. ALTER USER reports it as 1396, ER_CANNOT_USER (seen on 10.11).
	hashRefusedErrnos := []uint16{1290, 1396}
	err := ss.exec(ctx, changeTimeout, what, text)
	if ss.version.flavor != flavorMariaDB || !slices.Contains(hashRefusedErrnos, errno(err)) {
		return err
	}

	strict, readErr := ss.queryScalar(ctx, "read strict_password_validation", "SELECT @@GLOBAL.strict_password_validation AS answer")
	if readErr != nil || !isYes(strict) { // the statement was refused for another reason
		return errors.Join(err, readErr)
	}

	err = ss.run(ctx, changeTimeout,
		statement{what: "turn off strict_password_validation temporarily", text: "SET GLOBAL strict_password_validation = OFF"},
		statement{what: what, text: text})

	ctx = context.WithoutCancel(ctx)
	restoreErr := ss.server.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, changeTimeout, "restore strict_password_validation", "SET GLOBAL strict_password_validation = ON")
	})
	return errors.Join(err, restoreErr)
}

// SessionsOf returns the ids of a user's sessions, including the dump threads of replicas.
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

// KillSessions kills the sessions with these ids. A session that has already ended is no error.
func (s *Server) KillSessions(ctx context.Context, ids []uint64) error {
	return s.withSession(ctx, func(ss *session) error {
		for _, id := range ids {
			err := ss.exec(ctx, changeTimeout, "kill a session", "KILL CONNECTION ?", id)
			if err != nil && errno(err) != errnoNoSuchThread {
				return err
			}
		}
		return nil
	})
}

// IsPrivilegeError reports whether a statement was refused because the account lacks a privilege.
func IsPrivilegeError(err error) bool { return slices.Contains([]uint16{1044, 1227, 1410}, errno(err)) }

// matchesSHA2Hash reports whether a stored hash of caching_sha2_password belongs to password. knownFormat is false unless
// the hash has the usual form: "$A$", the thousands of rounds as three hexadecimal digits, "$", 20 bytes of salt, and the
// digest.
func matchesSHA2Hash(hash, password string) (matches, knownFormat bool) {
	const (
		saltStart   = 7
		digestStart = 27
		hashLength  = 70
	)
	if len(hash) != hashLength || hash[:3] != "$A$" {
		return false, false
	}
	thousandsOfRounds, err := strconv.ParseUint(hash[3:6], 16, 16)
	if err != nil {
		return false, false
	}

	digest := shaCrypt([]byte(password), []byte(hash[saltStart:digestStart]), 1000*int(thousandsOfRounds))
	return digest == hash[digestStart:], true
}

// shaCrypt implements Ulrich Drepper's "Unix crypt using SHA-256", without its limit on the length of the salt. It
// returns only the encoded digest.
func shaCrypt(password, salt []byte, rounds int) string {
	hash := func(parts ...[]byte) []byte {
		sum := sha256.Sum256(bytes.Join(parts, nil))
		return sum[:]
	}
	repeatTo := func(data []byte, length int) []byte { return bytes.Repeat(data, length/len(data)+1)[:length] }
	choose := func(condition bool, ifTrue, ifFalse []byte) []byte {
		if condition {
			return ifTrue
		}
		return ifFalse
	}

	// Compute the initial digest. Each bit of the password's length selects one more input.
	alternate := hash(password, salt, password)
	inputs := [][]byte{password, salt, repeatTo(alternate, len(password))}
	for bits := len(password); bits > 0; bits >>= 1 {
		inputs = append(inputs, choose(bits&1 == 1, alternate, password))
	}
	digest := hash(inputs...)

	// The specification calls these the byte sequences P and S.
	passwordBytes := repeatTo(hash(bytes.Repeat(password, len(password))), len(password))
	saltBytes := repeatTo(hash(bytes.Repeat(salt, 16+int(digest[0]))), len(salt))

	for round := range rounds {
		isOdd := round%2 == 1
		digest = hash(
			choose(isOdd, passwordBytes, digest),
			choose(round%3 != 0, saltBytes, nil),
			choose(round%7 != 0, passwordBytes, nil),
			choose(isOdd, digest, passwordBytes))
	}
	return encodeCryptDigest(digest)
}

// encodeCryptDigest encodes a SHA-256 digest in crypt's variant of base64, with the byte order that shaCrypt's
// specification prescribes.
func encodeCryptDigest(digest []byte) string {
	const alphabet = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	var encoded []byte
	appendGroup := func(high, middle, low byte, chars int) {
		bits := int(high)<<16 | int(middle)<<8 | int(low)
		for range chars {
			encoded = append(encoded, alphabet[bits&63])
			bits >>= 6
		}
	}

	for i := range 10 {
		appendGroup(digest[21*i%30], digest[(21*i+10)%30], digest[(21*i+20)%30], 4)
	}
	appendGroup(0, digest[31], digest[30], 3)
	return string(encoded)
}
