// Package secret wraps a password so that it cannot be printed by mistake: every format, log line, error and
// encoding shows three asterisks. It reads secrets from files that only their owner can read.
//
// It neither encrypts nor wipes memory. It prevents accidental leaks, and does not protect against a process that
// reads this one's memory. It imports no other package of this module.
package secret

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"syscall"
)

// hidden is printed in place of a secret.
const hidden = "***"

// maxFileBytes limits the size of a secret file.
const maxFileBytes = 64 << 10

// ErrExposed means that users other than its owner can access a secret file.
var ErrExposed = errors.New("secret file is accessible to other users")

// Secret is text that never prints itself. The zero Secret is empty.
type Secret struct{ text string }

// New returns text as a Secret.
func New(text string) Secret { return Secret{text: text} }

// Reveal returns the secret as plain text. Call it as late as possible, at the place that needs the plain text.
func (s Secret) Reveal() string { return s.text }

// IsZero reports whether the secret is empty.
func (s Secret) IsZero() bool { return s.text == "" }

func (Secret) String() string { return hidden }

// GoString returns a placeholder, so that %#v never prints the secret.
func (Secret) GoString() string { return hidden }

// Format writes a placeholder, so that no formatting verb of package fmt prints the secret.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, hidden) }

// MarshalJSON returns a placeholder, so that the secret never appears in JSON.
func (Secret) MarshalJSON() ([]byte, error) { return []byte(`"` + hidden + `"`), nil }

// MarshalText returns a placeholder, so that the secret never appears in YAML or another text encoding.
func (Secret) MarshalText() ([]byte, error) { return []byte(hidden), nil }

// LogValue returns a placeholder, so that slog never logs the secret.
func (Secret) LogValue() slog.Value { return slog.StringValue(hidden) }

// FromFile reads the secret in the file at path, and strips one trailing newline. It refuses a file that is empty or
// not a regular file. If the file's group or other users have any permission on it, the error is [ErrExposed].
func FromFile(path string) (Secret, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return Secret{}, fmt.Errorf("read secret file: %w", err)
	}
	defer func() { _ = f.Close() }()

	info, err := f.Stat()
	if err != nil {
		return Secret{}, fmt.Errorf("read secret file: %w", err)
	}
	if err := check(path, info); err != nil {
		return Secret{}, err
	}

	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return Secret{}, fmt.Errorf("read secret file: %w", err)
	}
	data = bytes.TrimSuffix(data, []byte("\n"))
	data = bytes.TrimSuffix(data, []byte("\r"))
	if len(data) == 0 {
		return Secret{}, fmt.Errorf("secret file %s is empty", path)
	}
	return New(string(data)), nil
}

// CheckFile returns an error unless path is a regular file that is accessible only to its owner, and is neither empty
// nor too large. [FromFile] makes the same checks, but CheckFile does not read the file.
func CheckFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("read secret file: %w", err)
	}
	return check(path, info)
}

// check returns an error if a secret file's type, permissions or size are not acceptable.
func check(path string, info fs.FileInfo) error {
	switch perm := info.Mode().Perm(); {
	case !info.Mode().IsRegular():
		return fmt.Errorf("secret file %s is not a regular file", path)
	case perm&0o077 != 0:
		return fmt.Errorf("%w: %s has mode %04o, expected 0600", ErrExposed, path, perm)
	case info.Size() == 0:
		return fmt.Errorf("secret file %s is empty", path)
	case info.Size() > maxFileBytes:
		return fmt.Errorf("secret file %s has %d bytes; the limit is %d", path, info.Size(), maxFileBytes)
	}
	return nil
}
