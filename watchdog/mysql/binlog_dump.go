package mysql

import (
	"bufio"
	"bytes"
	"context"
	"database/sql/driver"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/config/quote"
	"resilver/watchdog/mysql/rowlog"
)

// The parts of the replication protocol that ReadBinlog uses.
const (
	comBinlogDump = 0x12
	// dumpNonBlocking makes the server end the dump at its newest event, instead of waiting for more.
	dumpNonBlocking = 1
	// dumpAnnotateRows makes MariaDB send its Annotate_rows events. To MySQL, this flag selects a format of heartbeats,
	// which are not requested.
	dumpAnnotateRows = 2

	// The first byte of each message of a dump.
	dumpEvent = 0x00
	dumpEnd   = 0xfe
	dumpError = 0xff

	// maxPacketPayload is the size of a packet whose message continues in the next one.
	maxPacketPayload = 1<<24 - 1
)

// dumpSettings declares that the client understands checksums and all of MariaDB's event types. The server would
// otherwise refuse the dump, or replace events.
const dumpSettings = "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4"

// dumpStallTimeout is how long the server may send nothing during a dump.
const dumpStallTimeout = 30 * time.Second

// ReadBinlog streams the events of one binary log from the server, which decrypts them. It starts with the event at
// offset, and ends with the log or with the last event written so far. Only [rowlog.Open] verifies that the stream is
// complete, so read logs through that.
//
// The stream has a connection of its own, which ends with ctx. To the server it is no replica: it does not register,
// does not request semi-sync, and has server id 0, which replaces no other dump thread.
func (s *Server) ReadBinlog(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if offset < int64(len(rowlog.Magic)) || offset > math.MaxUint32 {
		return nil, fmt.Errorf("the server cannot send a binary log from position %d", offset)
	}

	dump, err := s.connectForDump(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, s.classify(err))
	}
	if err = dump.start(name, uint32(offset)); err == nil {
		return dump, nil
	}

	_ = dump.Close()
	if errors.Is(err, ErrDenied) {
		return nil, fmt.Errorf("%w: resilver's account lacks the %s privilege; run as root on the primary, or on this node with sql_log_bin=0 if it does not replicate: GRANT %[2]s ON %s TO %s@'localhost'",
			ErrDenied, binlogDumpGrant.privileges, binlogDumpGrant.on, quote.Literal(s.opts.User))
	}
	return nil, err
}

// connectForDump logs in through the driver, and takes over the socket, because the driver has no dump command.
func (s *Server) connectForDump(ctx context.Context) (*binlogDump, error) {
	loginCtx, cancel := context.WithTimeout(ctx, dumpStallTimeout)
	defer cancel()
	conn, err := connector{s, driverConfig(s.opts)}.Connect(loginCtx)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	socket := s.identified[conn].socket
	s.mu.Unlock()
	execer, canExec := conn.(driver.ExecerContext)
	if socket == nil || !canExec {
		return nil, errors.Join(driver.ErrBadConn, conn.Close())
	}
	if _, err := execer.ExecContext(loginCtx, dumpSettings, nil); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	dump := &binlogDump{ctx: ctx, server: s, conn: conn, socket: socket}
	dump.packets = bufio.NewReaderSize(stallGuard{socket}, 64<<10)
	dump.stopAutoClose = context.AfterFunc(ctx, func() { _ = socket.Close() })
	return dump, nil
}

// stallGuard fails a read that gets no data for dumpStallTimeout.
type stallGuard struct{ socket *socketConn }

func (g stallGuard) Read(p []byte) (int, error) {
	if err := g.socket.SetReadDeadline(time.Now().Add(dumpStallTimeout)); err != nil {
		return 0, err
	}
	return g.socket.Read(p)
}

// binlogDump reads the events of one log from a dump. The server sends each event as one message. It holds no event in
// memory, because one can have 1 GiB.
type binlogDump struct {
	ctx           context.Context
	server        *Server
	conn          driver.Conn
	socket        *socketConn
	stopAutoClose func() bool
	packets       *bufio.Reader

	unread    int  // bytes of the current packet
	continued bool // the current message continues in the next packet
	ended     bool // the log has no more events
}

// start requests a log, and consumes the events that the server sends before the one at offset.
func (d *binlogDump) start(name string, offset uint32) error {
	const serverID = 0
	request := binary.LittleEndian.AppendUint32([]byte{comBinlogDump}, offset)
	request = binary.LittleEndian.AppendUint16(request, dumpNonBlocking|dumpAnnotateRows)
	request = binary.LittleEndian.AppendUint32(request, serverID)
	request = append(request, name...)
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(request))) //nolint:gosec // a file name is short
	if _, err := d.socket.Write(append(header, request...)); err != nil {
		return d.classify(err)
	}

	// The dump begins with a rotate event that is not in the file, and that names the log.
	if _, err := d.nextEvent(); err != nil {
		return d.classify(err)
	}
	rotate, err := d.readRestOfPacket()
	if err != nil {
		return d.classify(err)
	}
	if rotate[rowlog.TypeOffset] != rowlog.RotateEvent || !bytes.Contains(rotate[rowlog.HeaderSize:], []byte(name)) {
		return fmt.Errorf("the server sent another log than %s", name)
	}

	// The server sends the events that describe the log even if the dump starts after them.
	for {
		if err := d.nextEventOfLog(); err != nil || d.ended || offset == uint32(len(rowlog.Magic)) {
			return d.classify(err)
		}
		header, _ := d.packets.Peek(rowlog.HeaderSize) // nextEvent has buffered it
		if kind := header[rowlog.TypeOffset]; kind != rowlog.FormatEvent && kind != rowlog.StartEncryptionEvent {
			return nil
		}
		if _, err := d.readRestOfPacket(); err != nil {
			return d.classify(err)
		}
	}
}

func (d *binlogDump) Read(p []byte) (int, error) {
	for d.unread == 0 && !d.ended {
		next := d.nextEventOfLog
		if d.continued {
			next = d.nextPacket
		}
		if err := next(); err != nil {
			return 0, d.classify(err)
		}
	}
	if d.ended {
		return 0, io.EOF
	}

	n, err := d.packets.Read(p[:min(len(p), d.unread)])
	d.unread -= n
	return n, d.classify(err)
}

// nextEventOfLog moves to the next event, or sets d.ended if the log has none. The server continues with the following
// log, which it announces with a rotate event that is not in the file.
func (d *binlogDump) nextEventOfLog() error {
	header, err := d.nextEvent()
	if errors.Is(err, errDumpEnded) || err == nil && header.Type == rowlog.RotateEvent && header.Artificial() {
		d.ended = true
		return nil
	}
	return err
}

var errDumpEnded = errors.New("the server ended the dump")

// nextEvent moves to the start of the next message's event, and returns its header without consuming it. If the message
// is the server's error or the end of the dump, it returns that as an error.
func (d *binlogDump) nextEvent() (rowlog.Header, error) {
	if err := d.nextPacket(); err != nil {
		return rowlog.Header{}, err
	}
	kind, err := d.packets.ReadByte()
	d.unread--

	switch {
	case err != nil:
		return rowlog.Header{}, err
	case d.unread < 0:
		return rowlog.Header{}, mysql.ErrMalformPkt
	case kind == dumpEnd:
		return rowlog.Header{}, errDumpEnded
	case kind == dumpError:
		return rowlog.Header{}, d.readServerError()
	case kind != dumpEvent || d.unread < rowlog.HeaderSize:
		return rowlog.Header{}, mysql.ErrMalformPkt
	}

	header, err := d.packets.Peek(rowlog.HeaderSize)
	if err != nil {
		return rowlog.Header{}, err
	}
	return rowlog.ParseHeader(header), nil
}

// nextPacket consumes the header of the next packet.
func (d *binlogDump) nextPacket() error {
	header, err := d.packets.Peek(headerSize)
	if err != nil {
		return err
	}
	d.unread = int(binary.LittleEndian.Uint32(header) & maxPacketPayload)
	d.continued = d.unread == maxPacketPayload
	_, err = d.packets.Discard(headerSize)
	return err
}

func (d *binlogDump) readRestOfPacket() ([]byte, error) {
	rest := make([]byte, d.unread)
	d.unread = 0
	_, err := io.ReadFull(d.packets, rest)
	return rest, err
}

// readServerError decodes the rest of an error packet: the number, "#" and the SQLSTATE, and the message.
func (d *binlogDump) readServerError() error {
	const messageOffset = 2 + 1 + 5
	packet, err := d.readRestOfPacket()
	if err != nil {
		return err
	}
	if len(packet) < messageOffset {
		return mysql.ErrMalformPkt
	}
	return &mysql.MySQLError{Number: binary.LittleEndian.Uint16(packet), Message: string(packet[messageOffset:])}
}

// classify returns why the dump has failed. A lost connection becomes ErrDown, so it is never taken for the log's end.
func (d *binlogDump) classify(err error) error {
	if err != nil && d.ctx.Err() != nil {
		return context.Cause(d.ctx)
	}
	return d.server.classify(err)
}

// Close ends the dump by closing its connection, which is the only way that the protocol has.
func (d *binlogDump) Close() error {
	d.stopAutoClose()
	_ = d.socket.Close()
	_ = d.conn.Close() // releases the driver's resources; it fails because the socket is closed
	return nil
}
