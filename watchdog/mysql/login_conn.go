package mysql

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"

	"github.com/go-sql-driver/mysql"
)

// unverifiedTLSConn is a TLS connection to a source whose certificate only mysqld can verify. From 11.4 on, MariaDB
// verifies a certificate without a CA by means of the password, and sends only hashes until then.
//
// The driver, however, sends the plain password to any peer that asks for it over TLS. This type therefore starts TLS
// without the driver's knowledge, so that a noPublicKeyConn on top of it can inspect and block the driver's packets.
//
// The driver does not count the packet that requests TLS. Until the login is over, sequence numbers on the wire are
// therefore one higher than the driver's.
type unverifiedTLSConn struct {
	net.Conn
	conf           *tls.Config
	allowPlaintext bool // continue without TLS if the source does not offer it

	serverCapabilities uint16 // from the source's greeting
	tlsStarted         bool
	passThrough        bool   // the login is over or continues without TLS, so packets are no longer changed
	unread             []byte // the rest of the packet that the driver is reading
}

// clientMySQL is a capability flag that MySQL sets in its greeting and MariaDB does not.
const clientMySQL = 1

// Sizes and offsets in the MySQL protocol, in bytes.
const (
	headerSize         = 4        // a packet's length (3 bytes) and sequence number
	sequenceOffset     = 3        // the position of the sequence number in the header
	sslRequestSize     = 32       // a request for TLS is this many leading bytes of the answer to the greeting
	maxLoginPacketSize = 16 << 10 // the largest packet that is accepted during the login
)

// Read passes the source's packets to the driver, and records the capability flags of the source's greeting. Once TLS
// has started, it subtracts 1 from each packet's sequence number until the login is over. That hides the TLS request
// that Write has sent without the driver's knowledge.
func (c *unverifiedTLSConn) Read(buf []byte) (int, error) {
	if len(c.unread) == 0 {
		if c.passThrough {
			return c.Conn.Read(buf)
		}

		packet, err := c.readPacket()
		if err != nil {
			return 0, err
		}
		if c.tlsStarted {
			packet[sequenceOffset]--
		} else {
			c.serverCapabilities = parseCapabilities(packet[headerSize:])
		}
		c.unread = packet
	}

	n := copy(buf, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// readPacket reads one packet of the login, including its header.
func (c *unverifiedTLSConn) readPacket() ([]byte, error) {
	packet := make([]byte, headerSize)
	if _, err := io.ReadFull(c.Conn, packet); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(packet) & 0xffffff
	if size > maxLoginPacketSize {
		return nil, mysql.ErrMalformPkt
	}
	packet = append(packet, make([]byte, size)...)
	_, err := io.ReadFull(c.Conn, packet[headerSize:])
	return packet, err
}

// parseCapabilities returns the lower 16 capability flags of a server's greeting, or 0 if the greeting is too short.
func parseCapabilities(greeting []byte) uint16 {
	// The flags follow the NUL-terminated version, the connection id, the first 8 bytes of the challenge, and a filler.
	const offset = 4 + 8 + 1
	_, afterVersion, _ := bytes.Cut(greeting, []byte{0})
	if len(afterVersion) < offset+2 {
		return 0
	}
	return binary.LittleEndian.Uint16(afterVersion[offset:])
}

// Write sends one packet to the source; the driver always writes whole packets. Before the first packet it sends a TLS
// request of its own and starts TLS. The driver does not know of that extra packet, so Write adds 1 to each packet's
// sequence number until the login is over.
func (c *unverifiedTLSConn) Write(packet []byte) (int, error) {
	offersTLS := c.serverCapabilities&clientSSL != 0
	// Sequence number 0 begins a command, so the login is over.
	c.passThrough = c.passThrough || packet[sequenceOffset] == 0 || !offersTLS && c.allowPlaintext
	if c.passThrough {
		return c.Conn.Write(packet)
	}
	if !offersTLS {
		return 0, mysql.ErrNoTLS
	}

	packet = slices.Clone(packet)
	if !c.tlsStarted {
		packet[headerSize+1] |= clientSSL >> 8 // the flag is in the second byte of the client's capabilities
		header := []byte{sslRequestSize, 0, 0, packet[sequenceOffset]}
		if _, err := c.Conn.Write(slices.Concat(header, packet[headerSize:][:sslRequestSize])); err != nil {
			return 0, err
		}
		c.Conn = tls.Client(c.Conn, c.conf)
		c.tlsStarted = true
	}

	packet[sequenceOffset]++
	return c.Conn.Write(packet)
}

// noPublicKeyConn protects the password on a connection without verified TLS, for a replica that does not fetch its
// source's public key.
//
// With caching_sha2_password or sha256_password, the driver would request a key and send the password encrypted with
// whatever key it receives (see its auth.go). The source can select those plugins in its greeting or later. With
// caching_sha2_password, mysqld's own client gives up instead (error 2061).
//
// The driver encrypts the password only after sending one of three packets: an answer to the greeting that names
// sha256_password, the payload 1 (that plugin's request for a key), or the payload 2 (caching_sha2_password's request).
// noPublicKeyConn blocks these, and any other login packet that is not known to be a hash.
type noPublicKeyConn struct {
	net.Conn
	greetingAnswered   bool
	passThrough        bool // the login is over or protected by TLS, so nothing is blocked any more
	tlsRequested       bool // the source offers TLS, and the driver has requested it
	publicKeyRequested bool // the blocked packet was caching_sha2_password's request for a key
	packetBlocked      bool
}

var errPasswordWithheld = errors.New("the source asks for PARSEC or an RSA-encrypted password, which resilver does not send on this connection; " +
	"to have the login tested, replicate over TLS with a CA")

// clientSSL is the capability flag with which a server offers TLS, and a client requests it.
const clientSSL = 1 << 11

// authHashLengths are the lengths of the driver's harmless answers to a challenge: an empty one, and those of
// mysql_native_password, caching_sha2_password and client_ed25519.
var authHashLengths = []int{0, 20, 32, 64}

// Write sends one packet to the source; the driver always writes whole packets. During a login without TLS, it blocks
// any packet that could make the driver send the password, encrypted with an unverified public key. It then returns
// errPasswordWithheld.
func (c *noPublicKeyConn) Write(packet []byte) (int, error) {
	if c.passThrough {
		return c.Conn.Write(packet)
	}
	payloadIs := func(value byte) bool { return len(packet) == headerSize+1 && packet[headerSize] == value }

	allowed := true
	switch {
	case c.greetingAnswered:
		// After the first packet, allow only password hashes, which are recognised by their length.
		// A single 0 is sha256_password's empty password. MySQL selects that plugin for a third of all unknown accounts.
		allowed = slices.Contains(authHashLengths, len(packet)-headerSize) || payloadIs(0)
	case len(packet) >= headerSize+4 && binary.LittleEndian.Uint32(packet[headerSize:])&clientSSL != 0:
		// The driver requests TLS, which protects the password.
		c.tlsRequested = true
		c.passThrough = true
	case bytes.Contains(packet, []byte("sha256_password\x00")):
		// Without TLS, this plugin encrypts the password with the source's public key.
		allowed = false
	default:
		c.greetingAnswered = true
	}

	if !allowed {
		c.packetBlocked = true
		c.publicKeyRequested = c.greetingAnswered && payloadIs(2) // caching_sha2_password asks for the key with a 2
		return 0, errPasswordWithheld
	}
	return c.Conn.Write(packet)
}
