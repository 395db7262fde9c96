package donor

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"resilver/healing/clone/transfer"
	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/unixhttp"
)

// relaySocketName is the relay's socket in the datadir, the one directory that both the sidecar and the tool can always
// use. The tool runs in that directory and gets the bare name, because a socket's path is limited to 107 bytes.
const relaySocketName = ".resilver-backup.sock"

// relayArgs make mariadb-backup connect to the relay, in plain text.
var relayArgs = []string{"--socket=" + relaySocketName, "--protocol=socket", "--skip-ssl", "--skip-ssl-verify-server-cert"}

// blockStatements are the statements after which DDL is blocked. Tools before 10.11.8 skip the first.
var blockStatements = []string{"BACKUP STAGE BLOCK_DDL", "BACKUP STAGE BLOCK_COMMIT"}

// showVariables is the statement with which the tool reads ignore_db_dirs, among other variables.
const showVariables = "SHOW VARIABLES"

// variablesQuery returns a replacement for showVariables, in whose result ignore_db_dirs lists dirs. The real variable
// changes only with a restart. The tool's --databases-exclude cannot serve: it takes a name with a dot for a table's,
// so it would enter .ssh, and would skip the schema shop when given shop.old.
func variablesQuery(dirs []string) string {
	return fmt.Sprintf("SELECT LOWER(VARIABLE_NAME), IF(VARIABLE_NAME = 'IGNORE_DB_DIRS', x'%x', CAST(VARIABLE_VALUE AS BINARY)) "+
		"FROM information_schema.SESSION_VARIABLES", strings.Join(dirs, ","))
}

// relay passes mariadb-backup's connections on to mysqld. It exists because the tool has no hook for the moment at which
// it has blocked DDL, and only the session that holds the lock can know that moment. It also tells the tool which
// directories to skip.
type relay struct {
	server       ServerInfo
	listener     *net.UnixListener
	onDDLBlocked func() error // runs once
	abort        func(error)  // ends the backup
	cancel       context.CancelFunc
	running      sync.WaitGroup
}

// startRelay starts a relay to the server. When the server confirms that it blocks DDL, the relay calls onDDLBlocked
// before it passes that answer on. If that fails, the tool loses its connection, and the server releases the lock. If
// the relay cannot reach the server, it calls abort.
func startRelay(ctx context.Context, server ServerInfo, onDDLBlocked func() error, abort func(error)) (*relay, error) {
	r := &relay{server: server, onDDLBlocked: sync.OnceValue(onDDLBlocked), abort: abort}
	if err := asuser.RunAs(server.UID, server.GID, r.listen); err != nil {
		return nil, fmt.Errorf("create a socket for the backup tool: %w", err)
	}

	ctx, r.cancel = context.WithCancel(ctx)
	r.running.Go(func() {
		for {
			conn, err := r.listener.AcceptUnix()
			if err != nil {
				_ = r.listener.Close() // the tool must not wait for a relay that no longer accepts
				return
			}
			r.running.Go(func() { r.serve(ctx, conn) })
		}
	})
	return r, nil
}

// listen creates the socket, in place of any that a killed sidecar left.
func (r *relay) listen() error {
	if err := r.removeSocket(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	datadir, err := os.OpenFile(r.server.Datadir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = datadir.Close() }()

	shortPath := filepath.Join(proc.FDPath(datadir.Fd()), relaySocketName)
	if r.listener, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: shortPath}); err != nil {
		return err
	}
	r.listener.SetUnlinkOnClose(false) // shortPath is valid only until this function returns
	return nil
}

func (r *relay) removeSocket() error {
	return os.Remove(filepath.Join(r.server.Datadir, relaySocketName))
}

// serve relays one connection. mysqld authenticates the tool by its system user, so serve accepts only that user, and
// connects as that user.
func (r *relay) serve(ctx context.Context, conn *net.UnixConn) {
	defer func() { _ = conn.Close() }()
	if peer, err := unixhttp.Peer(conn); err != nil || peer.Uid != r.server.UID {
		return
	}

	server, err := dialAsIDs(ctx, r.server.UID, r.server.GID, r.server.Socket)
	if err != nil {
		r.abort(fmt.Errorf("relay the backup tool's connection: %w", err)) // the tool would report only a lost connection
		return
	}
	fromTool := &toolConn{UnixConn: conn, onDDLBlocked: r.onDDLBlocked, ignoredDirs: r.server.IgnoredDirs}
	_ = transfer.Proxy(ctx, server, fromTool, transfer.Flow{})
}

// close ends all connections, and removes the socket.
func (r *relay) close() {
	r.cancel()
	_ = r.listener.Close()
	r.running.Wait()
	_ = asuser.RunAs(r.server.UID, r.server.GID, r.removeSocket)
}

// toolConn is a connection from the tool. The tool writes a short statement in one piece and then waits for the answer,
// so one Read returns the whole statement, and the next Write begins the answer.
type toolConn struct {
	*net.UnixConn
	onDDLBlocked func() error
	ignoredDirs  []string
	unread       []byte      // the rest of a replaced statement
	greeted      bool        // the server's first packet has passed
	blocking     atomic.Bool // the last statement was one of blockStatements
}

// The parts of the client protocol that the relay reads.
const (
	packetHeaderBytes = 4
	commandQuery      = "\x03"
	answerOK          = "\x00"
)

func (c *toolConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		n, err := c.UnixConn.Read(b)
		isStatement := func(statement string) bool {
			return n > packetHeaderBytes && string(b[packetHeaderBytes:n]) == commandQuery+statement
		}
		if slices.ContainsFunc(blockStatements, isStatement) {
			c.blocking.Store(true)
		}
		if !isStatement(showVariables) {
			return n, err
		}
		c.unread = queryPacket(variablesQuery(c.ignoredDirs))
	}

	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// queryPacket returns the packet that sends a statement of less than 16 MiB. The header's last byte, the sequence
// number, is 0.
func queryPacket(statement string) []byte {
	payload := commandQuery + statement
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(payload))), payload...)
}

func (c *toolConn) Write(b []byte) (int, error) {
	if !c.greeted {
		c.greeted = true
		b = withoutTLS(b)
	}

	isOK := len(b) > packetHeaderBytes && bytes.HasPrefix(b[packetHeaderBytes:], []byte(answerOK))
	if c.blocking.Swap(false) && isOK {
		if err := c.onDDLBlocked(); err != nil {
			return 0, err
		}
	}
	return c.UnixConn.Write(b)
}

// withoutTLS returns the server's greeting without the offer of TLS. From 11.4 on, the tool accepts that offer whatever
// its options say, and the relay could not read its statements.
func withoutTLS(greeting []byte) []byte {
	const (
		protocolVersion = "\x0a" // an error packet begins differently
		flagsOffset     = 14     // from the NUL that ends the server's version
		flagTLS         = 0x0800
	)
	payload := greeting[min(len(greeting), packetHeaderBytes):]
	versionEnd := bytes.IndexByte(payload, 0)
	if !bytes.HasPrefix(payload, []byte(protocolVersion)) || versionEnd < 0 || len(payload) < versionEnd+flagsOffset+2 {
		return greeting
	}

	changed := slices.Clone(greeting)
	flags := changed[packetHeaderBytes+versionEnd+flagsOffset:]
	binary.LittleEndian.PutUint16(flags, binary.LittleEndian.Uint16(flags)&^flagTLS)
	return changed
}
