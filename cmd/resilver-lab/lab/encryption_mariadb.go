package lab

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // file_key_management derives its key with SHA-1
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// SpareKeyID is a key that every node of an encrypted MariaDB lab has, and that no table uses by default.
const SpareKeyID = 2

// keyFilePassword encrypts the key files. A lab's keys protect nothing, so it need not be secret.
const keyFilePassword = "password-of-the-lab-key-files"

// Keys are the contents of a MariaDB key file: hexadecimal AES keys by key ID.
type Keys map[int]string

// NewKey returns a random key for [Keys].
func NewKey() string {
	key := make([]byte, 32)
	rand.Read(key)
	return hex.EncodeToString(key)
}

// Keys returns a copy of the keys that all nodes of an encrypted MariaDB lab should have.
func (c *Cluster) Keys() Keys { return maps.Clone(c.setup.Keys) }

// KeyPasswordFile returns the path of the file with the password of a MariaDB node's KeyFile.
func (n *Node) KeyPasswordFile() string { return filepath.Join(n.keysDir(), "keyfile.password") }

// WriteKeys replaces the key file of a MariaDB node. A running server keeps the keys that it read when it started.
func (n *Node) WriteKeys(keys Keys) error {
	var plain []byte
	for _, id := range slices.Sorted(maps.Keys(keys)) {
		plain = fmt.Appendf(plain, "%d;%s\n", id, keys[id])
	}
	encrypted, err := encryptKeyFile(plain, keyFilePassword)
	if err != nil {
		return err
	}

	return errors.Join(
		os.WriteFile(n.KeyFile(), encrypted, 0o600),
		os.WriteFile(n.KeyPasswordFile(), []byte(keyFilePassword), 0o600),
		n.cluster.users.chownTree(n.keysDir()))
}

// encryptKeyFile does what `openssl enc -aes-256-cbc -md sha1` does. The salt depends on the keys, so that nodes with
// the same keys have identical files.
func encryptKeyFile(plain []byte, password string) ([]byte, error) {
	const keySize, saltSize = 32, 8
	sum := sha256.Sum256(plain)
	salt := sum[:saltSize]

	// This is OpenSSL's EVP_BytesToKey with one round. It yields the key, followed by the IV.
	var derived, previous []byte
	for len(derived) < keySize+aes.BlockSize {
		digest := sha1.Sum(slices.Concat(previous, []byte(password), salt)) //nolint:gosec // see the import
		previous = digest[:]
		derived = append(derived, previous...)
	}
	block, err := aes.NewCipher(derived[:keySize])
	if err != nil {
		return nil, fmt.Errorf("encrypt a key file: %w", err)
	}

	padding := aes.BlockSize - len(plain)%aes.BlockSize
	text := slices.Concat(plain, bytes.Repeat([]byte{byte(padding)}, padding))
	cipher.NewCBCEncrypter(block, derived[keySize:keySize+aes.BlockSize]).CryptBlocks(text, text)
	return slices.Concat([]byte("Salted__"), salt, text), nil
}

// rotateToNewKeyID adds a key to all key files, restarts the servers, and encrypts the lab's tables with that key. The
// logs and the system tablespace always use key 1.
func (c *Cluster) rotateToNewKeyID(ctx context.Context) error {
	id := len(c.setup.Keys) + 1
	c.setup.Keys[id] = NewKey()
	if err := c.writeJSON(setupFile, c.setup); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		if err := n.WriteKeys(c.Keys()); err != nil {
			return err
		}
	}

	for _, n := range c.Nodes {
		if err := n.RestartInRole(ctx); err != nil {
			return err
		}
	}

	primary, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	return c.alterLabTables(ctx, primary, fmt.Sprintf("ENCRYPTION_KEY_ID=%d", id))
}
