package mysql

import "testing"

// TestShaCryptMatchesOpenSSL compares with the output of `openssl passwd -5`. TestAccountsAreReconciled covers the hashes of
// a real server.
func TestShaCryptMatchesOpenSSL(t *testing.T) {
	for _, c := range [][3]string{
		{"Hello world!", "saltstring", "5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5"},
		{"a password that is longer than thirty-two bytes", "x", "cZ6jkEUE2jDcNW7KIq0nqfElIRino7r2Y3EBURdmi13"},
	} {
		if got := shaCrypt([]byte(c[0]), []byte(c[1]), 5000); got != c[2] {
			t.Errorf("%q is %s", c[0], got)
		}
	}
}
