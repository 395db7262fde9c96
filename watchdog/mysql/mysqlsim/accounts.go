package mysqlsim

import (
	"crypto/sha1" //nolint:gosec // mysql_native_password is defined with SHA-1
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// account is a row of mysql.user. A stored one is never changed, so that a session keeps its privileges.
type account struct {
	user, host     string
	plugin         string
	authentication string // the hash of mysql_native_password, whatever the plugin; or the system user
	locked         bool
	grants         map[string][]string // privileges by scope, such as *.*
}

const allPrivileges = "ALL PRIVILEGES"

func newAccount(engine Engine, user, host string) account {
	return account{user: user, host: host, plugin: pick(engine, "caching_sha2_password", "mysql_native_password")}
}

func rootAccount(engine Engine) account {
	root := newAccount(engine, "root", "localhost")
	root.grants = map[string][]string{"*.*": {allPrivileges, "GRANT OPTION"}}
	return root
}

// has reports whether the account has one of the global privileges.
func (a account) has(privileges ...string) bool {
	return slices.ContainsFunc(a.grants["*.*"], func(p string) bool { return p == allPrivileges || slices.Contains(privileges, p) })
}

// isAdmin reports whether the account may run administrative statements. Their privileges are not told apart.
func (a account) isAdmin() bool { return a.has("SUPER", "CONNECTION_ADMIN", "CONNECTION ADMIN") }

func (a account) usesSocket() bool { return a.plugin == "auth_socket" || a.plugin == "unix_socket" }

func hashOf(parts ...[]byte) []byte {
	sum := sha1.Sum(slices.Concat(parts...)) //nolint:gosec // see the import
	return sum[:]
}

func passwordHash(password string) string {
	if password == "" {
		return ""
	}
	return fmt.Sprintf("*%X", hashOf(hashOf([]byte(password))))
}

// scramble returns a client's answer to the challenge of mysql_native_password.
func scramble(password string) []byte {
	if password == "" {
		return nil
	}
	once := hashOf([]byte(password))
	return xor(once, hashOf([]byte(challenge), hashOf(once)))
}

func (a account) acceptsAnswer(answer []byte) bool {
	stored, _ := hex.DecodeString(strings.TrimPrefix(a.authentication, "*"))
	if len(stored) == 0 || len(answer) != sha1.Size {
		return len(stored) == 0 && len(answer) == 0
	}
	return slices.Equal(hashOf(xor(answer, hashOf([]byte(challenge), stored))), stored)
}

func xor(a, b []byte) []byte {
	result := make([]byte, len(a))
	for i := range a {
		result[i] = a[i] ^ b[i]
	}
	return result
}

// findAccount returns the account that matches a login best. Host patterns may end with %.
func (d *database) findAccount(user, host string) (best account, found bool) {
	for _, a := range d.accounts {
		prefix, isPattern := strings.CutSuffix(a.host, "%")
		switch {
		case a.user != user:
		case a.host == host, a.host == "localhost" && host == "127.0.0.1":
			return a, true
		case isPattern && strings.HasPrefix(host, prefix) && len(a.host) > len(best.host):
			best, found = a, true
		}
	}
	return best, found
}

func isAccountStatement(text string) bool {
	if text == "" {
		return false
	}
	p, err := newParser(text)
	return err == nil && (p.accept("CREATE|ALTER|DROP", "USER") || p.accept("GRANT|REVOKE"))
}

func (ss *session) accountStatement(text string) error {
	return ss.writeDDL(func() error {
		if _, err := changeAccounts(ss.server.engine, ss.server.data.accounts, text); err != nil {
			return err
		}
		return ss.commitUnderLock(binlogfile.Transaction{Statement: text})
	})
}

// changeAccounts returns the accounts that result from an account statement.
func changeAccounts(engine Engine, accounts []account, text string) ([]account, error) {
	p, err := newParser(text)
	if err != nil {
		return nil, err
	}
	accounts = slices.Clone(accounts)
	verb := strings.ToUpper(p.name())
	if verb == "GRANT" || verb == "REVOKE" {
		return accounts, changeGrants(engine, accounts, verb == "GRANT", p)
	}

	p.accept("USER")
	optional := p.accept("IF", "NOT", "EXISTS") || p.accept("IF", "EXISTS")
	for more := true; more; more = p.accept(",") {
		user, host := p.accountName()
		i := indexOfAccount(accounts, user, host)
		changed := newAccount(engine, user, host)
		if i >= 0 {
			changed = accounts[i]
		}
		if err := changed.parseOptions(p); err != nil {
			return nil, err
		}

		switch {
		case verb == "CREATE" && i < 0:
			accounts = append(accounts, changed)
		case verb == "ALTER" && i >= 0:
			accounts[i] = changed
		case verb == "DROP" && i >= 0:
			accounts = slices.Delete(accounts, i, i+1)
		case !optional:
			return nil, sqlError(1396, "Operation %s USER failed for '%s'@'%s'", verb, user, host)
		}
	}
	return accounts, p.end()
}

func indexOfAccount(accounts []account, user, host string) int {
	return slices.IndexFunc(accounts, func(a account) bool { return a.user == user && a.host == host })
}

func (a *account) parseOptions(p *parser) error {
	for {
		switch {
		case p.accept("IDENTIFIED", "WITH|VIA"):
			a.plugin = strings.ToLower(p.name())
			a.authentication = ""
		case p.accept("IDENTIFIED", "BY", "PASSWORD"):
			a.authentication = p.name()
		case p.accept("IDENTIFIED", "BY"), p.accept("BY"):
			a.authentication = passwordHash(p.name())
		case p.accept("AS|USING"):
			if a.plugin == "caching_sha2_password" {
				return unknown("a hash of caching_sha2_password")
			}
			a.authentication = p.name()
		case p.accept("ACCOUNT", "LOCK"):
			a.locked = true
		case p.accept("ACCOUNT", "UNLOCK"):
			a.locked = false
		case p.accept("PASSWORD", "EXPIRE", "NEVER"), p.accept("DISCARD", "OLD", "PASSWORD"):
		default:
			return nil
		}
	}
}

func changeGrants(engine Engine, accounts []account, isGrant bool, p *parser) error {
	privileges := strings.Split(strings.ToUpper(p.textUntil("ON")), ",")
	for i, privilege := range privileges {
		privileges[i] = strings.TrimSpace(privilege)
		if privileges[i] == "ALL" {
			privileges[i] = allPrivileges
		}
	}
	scope := p.name()
	if p.accept(".") {
		scope += "." + p.name()
	}
	if !p.accept("TO|FROM") {
		return p.unexpected()
	}
	user, host := p.accountName()
	if p.accept("WITH", "GRANT", "OPTION") {
		privileges = append(privileges, "GRANT OPTION")
	}

	i := indexOfAccount(accounts, user, host)
	if i < 0 {
		return sqlError(pick[uint16](engine, 1410, 1133), "Can't find any matching row in the user table")
	}
	grants := map[string][]string{}
	maps.Copy(grants, accounts[i].grants)
	grants[scope] = slices.DeleteFunc(slices.Clone(grants[scope]), func(held string) bool {
		return slices.Contains(privileges, held) || privileges[0] == allPrivileges && held != "GRANT OPTION"
	})
	if isGrant {
		grants[scope] = append(grants[scope], privileges...)
	}
	accounts[i].grants = grants
	return p.end()
}

// accountName consumes user@host.
func (p *parser) accountName() (user, host string) {
	user = p.name()
	if p.accept("@") {
		return user, p.name()
	}
	return user, "%"
}
