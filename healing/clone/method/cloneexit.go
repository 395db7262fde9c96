package method

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
)

// A recipient whose CLONE fails or is killed reports its error to the donor, and then ends its sessions in good order.
// The donor takes that for a success, and does not wake the DDL that waits for the clone's page copy. That DDL hangs for
// two hours, and the donor refuses other clones meanwhile (seen on 9.7; read in the source of 8.0). If the sessions
// break off instead, the donor aborts the clone. So a failed recipient's goodbye is withheld.
//
// This needs the commands in plain text, so it does not work for encrypted data, which CLONE sends only over TLS.

// The recipient's commands. Each follows a packet header, and is written in one piece.
const (
	commandOffset = 4
	commandAck    = 5 // followed by an error number of four bytes
	commandExit   = 6
)

var errExitWithheld = errors.New("closed after the clone had failed")

// exitFilter watches the connections of one CLONE statement.
type exitFilter struct{ failed atomic.Bool }

// wrap returns a dial function whose connections go through the filter.
func (f *exitFilter) wrap(dial func(context.Context) (net.Conn, error)) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		return &filteredConn{Conn: conn, filter: f}, nil
	}
}

// filteredConn is a connection to the donor.
type filteredConn struct {
	net.Conn
	filter *exitFilter
}

func (c *filteredConn) Write(b []byte) (int, error) {
	// A command's header holds its length, and the sequence number 0.
	isCommand := len(b) > commandOffset && int(binary.LittleEndian.Uint32(b)) == len(b)-commandOffset
	if !isCommand {
		return c.Conn.Write(b)
	}

	switch command, args := b[commandOffset], b[commandOffset+1:]; {
	case command == commandAck && len(args) >= 4 && binary.LittleEndian.Uint32(args) != 0:
		c.filter.failed.Store(true)
	case command == commandExit && c.filter.failed.Load():
		return 0, errExitWithheld
	}
	return c.Conn.Write(b)
}

// CloseWrite and Ready keep the abilities that [transfer.Proxy] looks for.

func (c *filteredConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

func (c *filteredConn) Ready() bool {
	buffered, ok := c.Conn.(interface{ Ready() bool })
	return ok && buffered.Ready()
}
