package mysqlsim

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// Commands of the client protocol. Only simulated servers send comProcessKill and the last two, with JSON.
const (
	comQuit           = 0x01
	comInitDB         = 0x02
	comQuery          = 0x03
	comProcessKill    = 0x0c
	comPing           = 0x0e
	comBinlogDumpGTID = 0x1e
	comClone          = 0x20
)

// The first bytes of a server's packets.
const (
	packetOK    = 0x00
	packetNull  = 0xfb
	packetEOF   = 0xfe
	packetError = 0xff
)

const (
	clientMySQL         = 1 << 0
	clientConnectWithDB = 1 << 3
	// capabilities adds the 4.1 protocol, transactions, secure connections and authentication plugins.
	capabilities = clientConnectWithDB | 1<<9 | 1<<13 | 1<<15 | 1<<19

	statusAutocommit = 2
	charsetUTF8MB4   = 45
	typeVarString    = 0xfd
	maxPayload       = 1<<24 - 1

	challenge = "01234567890123456789"
)

// The authentication plugins that a client names, by which the server knows its own kind.
const (
	pluginNative  = "mysql_native_password"
	pluginReplica = "mysqlsim_replica"
	pluginBackup  = "mysqlsim_backup" // stands for reading the datadir, and needs no account
)

var errMalformed = errors.New("malformed packet")

// wire reads and writes the packets of a connection. Its methods must be called without the server's lock.
type wire struct {
	net.Conn
	reader   *bufio.Reader
	sequence byte
	unsent   []byte
	unwatch  func() bool
}

// newWire returns a wire that is closed when ctx ends.
func newWire(ctx context.Context, conn net.Conn) *wire {
	return &wire{Conn: conn, reader: bufio.NewReader(conn), unwatch: context.AfterFunc(ctx, func() { _ = conn.Close() })}
}

// hangUp closes the connection in the background, so it may be called with the lock.
func (w *wire) hangUp() {
	if w.unwatch() {
		go func() { _ = w.Close() }()
	}
}

// read returns the next payload, which is never empty, and makes the next packet its reply.
func (w *wire) read() ([]byte, error) {
	payload, sequence, err := w.readPacket()
	w.sequence = sequence + 1
	return payload, err
}

// readPacket may run while another goroutine writes.
func (w *wire) readPacket() (payload []byte, sequence byte, err error) {
	var header [4]byte
	if _, err := io.ReadFull(w.reader, header[:]); err != nil {
		return nil, 0, err
	}
	size := binary.LittleEndian.Uint32(header[:]) & maxPayload
	if size == 0 || size == maxPayload {
		return nil, 0, errMalformed
	}
	payload = make([]byte, size)
	_, err = io.ReadFull(w.reader, payload)
	return payload, header[3], err
}

func (w *wire) queue(payload []byte) {
	w.unsent = binary.LittleEndian.AppendUint32(w.unsent, uint32(len(payload))|uint32(w.sequence)<<24) //nolint:gosec // payloads are small
	w.unsent = append(w.unsent, payload...)
	w.sequence++
}

// send writes the queued packets, and then this one.
func (w *wire) send(payload []byte) error {
	w.queue(payload)
	_, err := w.Write(w.unsent)
	w.unsent = w.unsent[:0]
	return err
}

func (w *wire) sendJSON(first byte, value any) error {
	return w.send(append([]byte{first}, encodeLines(value)...))
}

// readJSON decodes a packet of sendJSON. It returns an error packet as an *Error. A timeout of 0 means none.
func (w *wire) readJSON(timeout time.Duration, value any) error {
	if timeout > 0 {
		_ = w.SetReadDeadline(time.Now().Add(timeout))
	}
	payload, _, err := w.readPacket()
	if err = errorIn(payload, err); err != nil {
		return err
	}
	return json.Unmarshal(payload[1:], value)
}

func (w *wire) sendError(e *Error) error {
	return w.send(fmt.Appendf(binary.LittleEndian.AppendUint16([]byte{packetError}, e.Number), "#HY000%s", e.Message))
}

// errorIn returns the error of a read, or else the one in an error packet.
func errorIn(payload []byte, err error) error {
	const messageOffset = 9
	if err == nil && payload[0] == packetError && len(payload) >= messageOffset {
		return &Error{binary.LittleEndian.Uint16(payload[1:]), string(payload[messageOffset:])}
	}
	return err
}

func (w *wire) sendReply(r reply) error {
	if r.Columns == nil {
		return w.send(append(appendLength([]byte{packetOK}, r.affected), 0, statusAutocommit, 0, 0, 0))
	}

	eof := []byte{packetEOF, 0, 0, statusAutocommit, 0}
	packet := appendLength(make([]byte, 0, 256), len(r.Columns))
	w.queue(packet)
	for _, name := range r.Columns {
		packet = appendText(append(packet[:0], "\x03def\x00\x00\x00"...), name)
		packet = append(packet, 0, 0x0c, charsetUTF8MB4, 0, 0, 4, 0, 0, typeVarString, 0, 0, 0, 0, 0)
		w.queue(packet)
	}
	w.queue(eof)

	for _, row := range r.Rows {
		packet = packet[:0]
		for _, value := range row {
			if value == nil {
				packet = append(packet, packetNull)
			} else {
				packet = appendText(packet, textOf(value))
			}
		}
		w.queue(packet)
	}
	return w.send(eof)
}

func appendLength(packet []byte, n int) []byte {
	if n >= 0 && n < packetNull {
		return append(packet, byte(n))
	}
	return append(packet, 0xfd, byte(n), byte(n>>8), byte(n>>16)) // with 0xfe, a row would look like its EOF packet
}

func appendText(packet []byte, text string) []byte {
	return append(appendLength(packet, len(text)), text...)
}

// textOf returns a value as a client sees it. NULL is empty.
func textOf(value sqleval.Value) string { return sqleval.Text(value) }

func greeting(engine Engine, connectionID uint64) []byte {
	flags := uint32(capabilities | pick(engine, clientMySQL, 0))
	packet := fmt.Appendf([]byte{10}, "%s\x00", engine.Version())
	packet = binary.LittleEndian.AppendUint32(packet, uint32(connectionID)) //nolint:gosec // the protocol has only the low bits
	packet = fmt.Appendf(packet, "%s\x00", challenge[:8])
	split := binary.LittleEndian.AppendUint32(nil, flags)
	packet = append(packet, split[0], split[1], charsetUTF8MB4, statusAutocommit, 0, split[2], split[3], byte(len(challenge)+1))
	packet = append(packet, make([]byte, 10)...)
	return fmt.Appendf(packet, "%s\x00%s\x00", challenge[8:], pluginNative)
}

// login is a client's answer to the greeting.
type login struct {
	user, schema, plugin string
	answer               []byte
}

const loginHeaderSize = 32

func parseLogin(payload []byte) (l login, err error) {
	if len(payload) <= loginHeaderSize {
		return l, errMalformed
	}
	rest := payload[loginHeaderSize:]
	nextText := func() string {
		var text []byte
		text, rest, _ = bytes.Cut(rest, []byte{0})
		return string(text)
	}

	l.user = nextText()
	if len(rest) == 0 || len(rest) <= int(rest[0]) {
		return l, errMalformed
	}
	l.answer, rest = rest[1:1+int(rest[0])], rest[1+int(rest[0]):]
	if payload[0]&clientConnectWithDB != 0 {
		l.schema = nextText()
	}
	l.plugin = nextText()
	return l, nil
}

// logIn is the client's side of a login.
func (w *wire) logIn(user, password, plugin string) error {
	if err := errorIn(w.read()); err != nil {
		return err
	}
	packet := fmt.Appendf(make([]byte, loginHeaderSize), "%s\x00", user)
	packet = appendText(packet, string(scramble(password)))
	if err := w.send(fmt.Appendf(packet, "%s\x00", plugin)); err != nil {
		return err
	}
	return errorIn(w.read())
}
