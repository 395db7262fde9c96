package role

import (
	"net"
	"testing"
)

// TestASilentPrimaryIsAsked: a server that refuses whoever asks lives, also one that is full; one
// that does not listen is dead.
func TestASilentPrimaryIsAsked(t *testing.T) {
	for _, refusal := range []string{"\xff\x6a\x04Host is not allowed to connect", "\xff\x10\x04Too many connections"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = conn.Write(append([]byte{byte(len(refusal)), 0, 0, 0}, refusal...))
				_ = conn.Close()
			}
		}()
		var p Discovery
		if !p.responds(l.Addr().String()) {
			t.Errorf("it lives, and is taken for dead: %q", refusal)
		}
		_ = l.Close()
		if !p.responds(l.Addr().String()) {
			t.Error("it is asked again at once")
		}
		if p = (Discovery{}); p.responds(l.Addr().String()) {
			t.Error("it is dead, and is taken for alive")
		}
	}
}
