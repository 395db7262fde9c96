package notify

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf16"

	"resilver/config/secret"
)

// maxFile bounds the URL's file, in bytes.
const maxFile = 16 << 10

// ReadURL reads the webhook's URL from the file at path. Unlike [secret.FromFile], it accepts any file mode, because
// containers mount secrets world-readable. A copy with a stricter mode would be no solution: it would go stale when the
// secret is rotated.
func ReadURL(path string) (secret.Secret, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block
	if err != nil {
		return secret.Secret{}, fmt.Errorf("read the webhook URL: %w", err)
	}
	defer func() { _ = f.Close() }()

	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxFile {
		return secret.Secret{}, fmt.Errorf("%s is not a regular file of at most %d bytes", path, maxFile)
	}
	content, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err != nil {
		return secret.Secret{}, fmt.Errorf("read the webhook URL: %w", err)
	}
	return ParseURL(path, content)
}

// ParseURL returns the URL in the content of a file. Its errors name the path, and no part of the content.
func ParseURL(path string, content []byte) (secret.Secret, error) {
	lines := significantLines(decodeText(content))
	switch {
	case len(lines) == 0:
		return secret.Secret{}, fmt.Errorf("%s contains no URL", path)
	case len(lines) > 1:
		return secret.Secret{}, fmt.Errorf("%s has %d lines, but must contain one URL on one line", path, len(lines))
	case !isWebURL(lines[0]):
		return secret.Secret{}, fmt.Errorf("%s does not contain a valid URL: it must begin with https:// or http://, name a host, and have no empty port, spaces or invisible characters", path)
	}
	return secret.New(lines[0]), nil
}

// decodeText converts a file's content to a string. It decodes UTF-16 with a byte order mark, which Windows PowerShell
// writes.
func decodeText(content []byte) string {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(content, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(content, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return string(content)
	}

	units := make([]uint16, len(content)/2)
	for i := range units {
		units[i] = order.Uint16(content[2*i:])
	}
	return string(utf16.Decode(units))
}

// significantLines omits blank lines and comments, and removes spaces and quotes around the others.
func significantLines(text string) []string {
	var lines []string
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line = strings.TrimFunc(line, isBlank)
		if len(line) > 1 && (line[0] == '"' || line[0] == '\'') && line[len(line)-1] == line[0] {
			line = line[1 : len(line)-1]
		}
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

// isBlank reports whether r is a space or invisible, such as the byte order mark or a zero-width space.
func isBlank(r rune) bool { return unicode.IsSpace(r) || !unicode.IsGraphic(r) }

func isWebURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || strings.ContainsFunc(text, isBlank) {
		return false
	}

	// An empty port comes from an unset variable in a template. net/http would use the default port instead.
	hasHost := u.Hostname() != "" && !strings.HasSuffix(u.Host, ":")
	return hasHost && (u.Scheme == "https" || u.Scheme == "http")
}
