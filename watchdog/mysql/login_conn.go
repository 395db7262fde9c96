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

// unverifiedTLSConn is TLS to a source whose certificate only the server can verify: MariaDB does
// from 11.4 on without a CA, by the password, and until then sends nothing but hashes. The
// driver sends the password itself to whoever asks for it over TLS. So TLS is begun here,
// unknown to the driver, and keyless above sees and holds back what it writes.
//
// The request for TLS is one packet more than the driver counts: until the login is over,
// numbers of packets are one higher on the wire.
type unverifiedTLSConn struct {
	net.Conn
	conf           *tls.Config
	allowPlaintext bool // will do where the source offers no TLS

	serverCapabilities uint16 // the capabilities in the greeting
	tlsStarted         bool
	passThrough        bool   // the login is over, or goes on without TLS: packets pass as they are
	unread             []byte // of the packet that is being read
}

// clientMySQL is a capability by whose lack MariaDB is told from MySQL.
const clientMySQL = 1

// Sizes in the protocol, in bytes.
const (
	headerSize         = 4        // a packet's length, and its number
	sslRequestSize     = 32       // the beginning of an answer to the greeting
	maxLoginPacketSize = 16 << 10 // of a packet before the login is over
)

func (u *unverifiedTLSConn) Read(b []byte) (int, error) {
	if len(u.unread) == 0 {
		if u.passThrough {
			return u.Conn.Read(b)
		}
		packet, err := u.readPacket()
		if err != nil {
			return 0, err
		}
		if u.tlsStarted {
			packet[3]--
		} else {
			u.serverCapabilities = parseCapabilities(packet[headerSize:])
		}
		u.unread = packet
	}
	n := copy(b, u.unread)
	u.unread = u.unread[n:]
	return n, nil
}

func (u *unverifiedTLSConn) readPacket() ([]byte, error) {
	packet := make([]byte, headerSize)
	if _, err := io.ReadFull(u.Conn, packet); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(packet) & 0xffffff
	if size > maxLoginPacketSize {
		return nil, mysql.ErrMalformPkt
	}
	packet = append(packet, make([]byte, size)...)
	_, err := io.ReadFull(u.Conn, packet[headerSize:])
	return packet, err
}

// parseCapabilities are the lower ones of a greeting: behind version, connection id, and the
// first 8 bytes of the challenge with their end.
func parseCapabilities(greeting []byte) uint16 {
	const at = 4 + 8 + 1
	if _, rest, _ := bytes.Cut(greeting, []byte{0}); len(rest) >= at+2 {
		return binary.LittleEndian.Uint16(rest[at:])
	}
	return 0
}

// Write takes whole packets, as the driver writes them.
func (u *unverifiedTLSConn) Write(b []byte) (int, error) {
	offers := u.serverCapabilities&clientSSL != 0
	if u.passThrough = u.passThrough || b[3] == 0 || !offers && u.allowPlaintext; u.passThrough { // a command begins with number 0
		return u.Conn.Write(b)
	}
	if !offers {
		return 0, mysql.ErrNoTLS
	}
	packet := slices.Clone(b)
	if !u.tlsStarted {
		packet[headerSize+1] |= clientSSL >> 8
		if _, err := u.Conn.Write(slices.Concat([]byte{sslRequestSize, 0, 0, packet[3]}, packet[headerSize:][:sslRequestSize])); err != nil {
			return 0, err
		}
		u.Conn, u.tlsStarted = tls.Client(u.Conn, u.conf), true
	}
	packet[3]++
	return u.Conn.Write(packet)
}

// noPublicKeyConn is a connection without TLS of a replica that takes no public key
// from its source. The driver would ask for one, and send the password encrypted
// with whatever key it gets, by caching_sha2_password and by
// sha256_password, named in the greeting or afterwards (its auth.go). A
// server's client gives up with the former (error 2061).
//
// The driver encrypts only after one of three packets: an answer to the
// greeting that names sha256_password, a payload of 1 (that plugin's request
// for a key) or of 2 (the other's). None of them is sent, nor anything else
// that is not known to be a hash.
type noPublicKeyConn struct {
	net.Conn
	greetingAnswered   bool // the greeting was answered
	passThrough        bool // the login is over, or TLS protects it: everything passes
	tlsRequested       bool // the driver asked for TLS, which the source offers
	publicKeyRequested bool // the key of caching_sha2_password, which the server's client would not ask for
	packetBlocked      bool // something was not sent
}

var errPasswordWithheld = errors.New("password not sent: it would be encrypted with an unverified key from the remote host")

// clientSSL is the flag, in an answer to the greeting, that TLS follows.
const clientSSL = 1 << 11

// authHashLengths are the lengths of what the driver answers a challenge with: nothing,
// and by mysql_native_password, caching_sha2_password and client_ed25519.
var authHashLengths = []int{0, 20, 32, 64}

// Write takes whole packets, as the driver writes them.
func (k *noPublicKeyConn) Write(b []byte) (int, error) {
	switch {
	case k.passThrough:
	case !k.greetingAnswered && len(b) >= 8 && binary.LittleEndian.Uint32(b[4:])&clientSSL != 0:
		k.passThrough, k.tlsRequested = true, true
	case !k.greetingAnswered && !bytes.Contains(b, []byte("sha256_password\x00")):
		k.greetingAnswered = true
	case k.greetingAnswered && slices.Contains(authHashLengths, len(b)-4):
	case k.greetingAnswered && len(b) == 5 && b[4] == 0: // no password, as sha256_password says it: MySQL has a third of unknown accounts use that
	default:
		k.packetBlocked = true
		k.publicKeyRequested = k.greetingAnswered && len(b) == 5 && b[4] == 2
		return 0, errPasswordWithheld
	}
	return k.Conn.Write(b)
}
