package peer

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
)

// countingConn counts the reads and writes that reach the connection.
type countingConn struct {
	net.Conn
	reads, writes int
}

func (c *countingConn) Read(b []byte) (int, error)  { c.reads++; return c.Conn.Read(b) }
func (c *countingConn) Write(b []byte) (int, error) { c.writes++; return c.Conn.Write(b) }

// The records of one batch are written in one call and read in one call, and arrive unchanged.
func TestBatchingConnBatchesReadsAndWrites(t *testing.T) {
	a, b := net.Pipe()
	from, to := &countingConn{Conn: a}, &countingConn{Conn: b}
	sender, receiver := &batchingConn{Conn: from}, &batchingConn{Conn: to}
	receiver.enableReadBuffer()
	sent := make([]byte, 5*maxTLSRecordSize)
	_, _ = rand.Read(sent)
	failed := make(chan error, 1)
	go func() {
		_, err := sender.batchWrites(func() (int, error) {
			for i := 0; i < len(sent); i += maxTLSRecordSize {
				if n, err := sender.Write(sent[i : i+maxTLSRecordSize]); n != maxTLSRecordSize || err != nil {
					return n, err
				}
			}
			return len(sent), nil
		})
		failed <- err
	}()
	got := make([]byte, len(sent))
	for n, left := 0, 5; n < len(got); n += maxTLSRecordSize {
		if _, err := io.ReadFull(receiver, got[n:n+maxTLSRecordSize]); err != nil {
			t.Fatal(err)
		}
		if left--; receiver.hasBufferedRecord() != (left > 0) {
			t.Errorf("ready is %v with %d records left", receiver.hasBufferedRecord(), left)
		}
	}
	if err := <-failed; err != nil || !bytes.Equal(got, sent) {
		t.Fatalf("it came changed, %v", err)
	}
	if from.writes != 1 || to.reads != 1 {
		t.Errorf("%d writes and %d reads, want one of each", from.writes, to.reads)
	}
	_ = b.Close()
	if _, err := sender.batchWrites(func() (int, error) { return sender.Write([]byte("x")) }); err == nil {
		t.Error("a gather into a closed connection says nothing")
	}
}
