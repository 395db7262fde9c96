package gossip

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// NewKey returns the contents of a new key file: 32 random bytes in base64.
func NewKey() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // documented never to fail since Go 1.24
	return base64.StdEncoding.EncodeToString(key) + "\n"
}

// ParseKeys parses a key file, which has one base64 key of 16, 24 or 32 bytes on each line. The first key encrypts, and
// all keys decrypt. Empty lines and lines that begin with # are skipped. Errors give a line number, never a key.
func ParseKeys(text []byte) ([][]byte, error) {
	var keys [][]byte
	scanner := bufio.NewScanner(bytes.NewReader(text))
	for lineNumber := 1; scanner.Scan(); lineNumber++ {
		line := strings.TrimSpace(scanner.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return nil, fmt.Errorf("gossip key file, line %d: not base64", lineNumber)
		}
		if err := checkKeyLength(key); err != nil {
			return nil, fmt.Errorf("gossip key file, line %d: %w", lineNumber, err)
		}
		keys = append(keys, key)
	}

	if err := scanner.Err(); err != nil {
		return nil, fmt.Errorf("read the gossip key file: %w", err)
	}
	if len(keys) == 0 {
		return nil, errors.New("gossip key file contains no key")
	}
	return keys, nil
}

func checkKeyLength(key []byte) error {
	if n := len(key); n != 16 && n != 24 && n != 32 {
		return fmt.Errorf("key has %d bytes: expected 16, 24 or 32", n)
	}
	return nil
}
