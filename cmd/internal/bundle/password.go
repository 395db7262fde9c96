package bundle

import (
	"crypto/rand"
	"math/big"
)

// passwordLength is the most that MySQL accepts for replication.
const passwordLength = 32

// generatePassword returns the text of a password file, with about 130 random bits.
//
// Upper case, lower case, digits and special characters alternate, so that every password passes the servers'
// validation plugins. simple_password_check and validate_password find at least five characters of each class. No run
// of letters is long enough for a dictionary word. There is no sequence such as "ab" or "12", which cracklib penalizes.
func generatePassword() string {
	const (
		upper   = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
		lower   = "abcdefghijklmnopqrstuvwxyz"
		digits  = "0123456789"
		special = "-_.+" // these need no quoting in a shell or an option file
	)
	classes := []string{upper, lower, digits, upper, lower, special}

	password := make([]byte, passwordLength)
	for i := range password {
		class := classes[i%len(classes)]
		index, _ := rand.Int(rand.Reader, big.NewInt(int64(len(class)))) // rand.Reader never fails
		password[i] = class[index.Int64()]
	}
	return string(password) + "\n"
}
