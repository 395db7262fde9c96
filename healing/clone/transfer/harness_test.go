package transfer

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

// connectCommand makes the test binary act as a client, so that it can run as another user.
const connectCommand = "connect-to"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == connectCommand {
		// At an ordinary exit the race detector waits for a second.
		_, _, _ = unix.RawSyscall(unix.SYS_EXIT_GROUP, uintptr(connectAndCopy(os.Args[2])), 0, 0)
	}
	goleak.VerifyTestMain(m)
}

// connectAndCopy sends a greeting to a TCP address and prints what comes back.
func connectAndCopy(address string) int {
	conn, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return 1
	}
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := io.WriteString(conn, "ping"); err != nil {
		return 2
	}
	if _, err := io.Copy(os.Stdout, conn); err != nil {
		return 3
	}
	return 0
}

func isRoot() bool { return os.Geteuid() == 0 }

var (
	errStale = errors.New("stale")
	quietLog = slog.New(slog.DiscardHandler)
)

// tcpPair returns both ends of a loopback connection.
func tcpPair(t *testing.T) (near, far net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, err = net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close(); _ = far.Close() })
	return near, far
}

func awaitResult(t *testing.T, result chan error) error {
	t.Helper()
	select {
	case err := <-result:
		return err
	case <-time.After(10 * time.Second):
		t.Fatal("the stream did not end")
		return nil
	}
}
