package mysql

import (
	"bytes"
	"crypto/sha256"
	"strconv"
)

// hashOf says whether a hash of caching_sha2_password is that of a password. Known is false for
// another form than the usual one: $A$, thousands of rounds in three digits, $, 20 bytes of salt.
func hashOf(hash, password string) (is, known bool) {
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
