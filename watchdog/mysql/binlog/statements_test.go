package binlog

import "testing"

func TestPackageLogin(t *testing.T) {
	const (
		account = "'debian-sys-maint'@'localhost'"
		plugin  = " IDENTIFIED WITH 'caching_sha2_password' AS "
		alter   = "ALTER USER " + account + plugin
	)
	for text, want := range map[string]bool{
		"ALTER USER " + account + " IDENTIFIED WITH 'auth_socket' AS 'root'": true,

		alter + "'$A$005$salt'":                 true,
		alter + "'$A$005$;\\'\x01\\\\\n/*\\Z;'": true,
		alter + "'$A$005$it''s'":                true,
		alter + "0x2441":                        true,

		alter + "'x', 'app'@'%'" + plugin + "'y'":                    false,
		alter + `'x\\', 'app'@'%'` + plugin + "'y'":                  false,
		alter + "'x' ACCOUNT LOCK":                                   false,
		alter + "'x'; DROP TABLE t":                                  false,
		alter + "'x":                                                 false,
		"ALTER USER 'app'@'%'" + plugin + "'x', " + account:          false,
		"ALTER USER 'debian-sys-maint'@'%'" + plugin + "'x'":         false,
		"ALTER USER 'Debian-sys-maint'@'localhost'" + plugin + "'x'": false,
		"ALTER USER 'root'@'localhost'" + plugin + "'x'":             false,
		"DROP USER " + account:                                       false,
	} {
		if got := isMaintenance(text); got != want {
			t.Errorf("harmless(%q) = %t", text, got)
		}
	}
	if got := summarizeStatement(alter+"'secret'", ""); got != "ALTER USER" {
		t.Errorf("it is described as %q", got)
	}
}
