package cli

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/testport"
)

// TestNotifierSendsStatesToSystemd listens on NOTIFY_SOCKET as systemd does.
func TestNotifierSendsStatesToSystemd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	lis, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", strconv.FormatInt((30*time.Second).Microseconds(), 10))
	m := sdNotifier{logger: slog.New(slog.DiscardHandler)}
	m.ready(time.Second)
	m.heartbeat()
	m.ready(time.Minute)
	m.stopping()
	for _, want := range []string{"READY=1", "WATCHDOG=1", "READY=1\nWATCHDOG_USEC=300000000", "STOPPING=1"} {
		if err := lis.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 256)
		n, err := lis.Read(buf)
		if got := string(buf[:n]); err != nil || got != want {
			t.Errorf("told %q (%v), want %q", got, err, want)
		}
	}
}

func TestNotifierIsSilentWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	var log strings.Builder
	m := sdNotifier{logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	m.ready(time.Second)
	m.heartbeat()
	m.stopping()
	if log.Len() > 0 {
		t.Error(log.String())
	}
}

// TestHTTPPortStaysOpenAcrossProcessRestart checks that systemd gets the socket under a name by which the next process
// finds it, and that the next process accepts a client that has connected in between.
func TestHTTPPortStaysOpenAcrossProcessRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close() //nolint:errcheck // of the test
	t.Setenv("NOTIFY_SOCKET", path)
	m := sdNotifier{logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))}
	address := testport.Address(t)
	first, err := m.listen(address)
	if err != nil {
		t.Fatal(err)
	}
	text, fd := receiveDescriptor(t, systemd)
	name, ok := strings.CutPrefix(text, "FDSTORE=1\nFDNAME=")
	if !ok || fd < 0 || strings.Contains(name, ":") {
		t.Fatalf("told %q with descriptor %d", text, fd)
	}
	port, err := first.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var flags int
	if control := port.Control(func(fd uintptr) { flags, err = unix.FcntlInt(fd, unix.F_GETFL, 0) }); control != nil || err != nil {
		t.Fatal(control, err)
	}
	if flags&unix.O_NONBLOCK == 0 {
		t.Fatal("the port was made a blocking one, which nothing closes: the process would not end")
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	waiting, err := (&net.Dialer{Timeout: time.Second}).DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatalf("nobody listens between two processes: %v", err)
	}
	defer waiting.Close() //nolint:errcheck // of the test

	second, err := m.restoreOrListen(map[string][]*os.File{name: {os.NewFile(uintptr(fd), name)}}, address)
	if err != nil {
		t.Fatal(err)
	}
	got, err := second.Accept()
	if err != nil || got.RemoteAddr().String() != waiting.LocalAddr().String() {
		t.Errorf("the next process answers %v, %v", got, err)
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
}

func TestStoredSocketForOtherAddressIsClosed(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	before := &sdNotifier{logger: slog.New(slog.DiscardHandler)}
	old, err := before.listen(testport.Address(t))
	if err != nil {
		t.Fatal(err)
	}
	file, err := old.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	ofSystemd, err := old.(*net.TCPListener).File() // systemd has yet to close its copy
	if err != nil {
		t.Fatal(err)
	}
	defer ofSystemd.Close() //nolint:errcheck // of the test
	address := old.Addr().String()
	before.close()
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	// Listening on the same address only succeeds if the stored socket has been shut down.
	again, err := (&sdNotifier{logger: slog.New(slog.DiscardHandler)}).restoreOrListen(map[string][]*os.File{"http-elsewhere": {file}}, address)
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
}

func receiveDescriptor(t *testing.T, from *net.UnixConn) (text string, fd int) {
	t.Helper()
	if err := from.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
		t.Fatal(err)
	}
	buf, oob := make([]byte, 256), make([]byte, 64)
	n, oobn, _, _, err := from.ReadMsgUnix(buf, oob)
	if err != nil {
		t.Fatal(err)
	}
	messages, err := unix.ParseSocketControlMessage(oob[:oobn])
	if err != nil || len(messages) != 1 {
		t.Fatalf("%d control messages: %v", len(messages), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		t.Fatalf("%d descriptors: %v", len(fds), err)
	}
	return string(buf[:n]), fds[0]
}
