package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"
)

func finishOK() error { return nil }

// encodeStream returns the framed stream of o.From followed by data.
func encodeStream(t testing.TB, data []byte, o SendOptions) []byte {
	t.Helper()
	var out bytes.Buffer
	o.From = io.MultiReader(o.From, bytes.NewReader(data))
	if err := Send(context.Background(), &out, o); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// randomSizeReader returns data in reads of random sizes.
type randomSizeReader struct {
	data []byte
	rng  *rand.Rand
}

func (p *randomSizeReader) Read(b []byte) (int, error) {
	if len(p.data) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.data[:min(len(p.data), 1+p.rng.IntN(400))])
	p.data = p.data[n:]
	return n, nil
}

// decodeStream receives a stream from memory.
func decodeStream(stream []byte) ([]byte, int64, error) {
	var got bytes.Buffer
	n, err := Receive(context.Background(), bytes.NewReader(stream), ReceiveOptions{To: &got})
	return got.Bytes(), n, err
}

func randomBytes(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// frameEnds returns the offsets at which a stream's frames end. The first is the end of the greeting.
func frameEnds(t testing.TB, stream []byte) []int {
	t.Helper()
	at := len(magic) + randomSize
	ends := []int{at}
	for at < len(stream) {
		at += headerSize + int(binary.BigEndian.Uint32(stream[at+4:]))
		ends = append(ends, at)
	}
	if at != len(stream) {
		t.Fatalf("frames end at %d of %d", at, len(stream))
	}
	return ends
}

// TestInvariant11DamagedStreamsAreRefused damages 500 seeded streams by truncating them, by dropping, duplicating,
// swapping or corrupting frames, or by mixing in other data.
func TestInvariant11DamagedStreamsAreRefused(t *testing.T) {
	kinds := map[string]int{}
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 11))
		data := randomBytes(rng, 1+rng.IntN(20000))
		good := encodeStream(t, nil, SendOptions{From: &randomSizeReader{data, rng}, Finish: finishOK, Total: int64(rng.IntN(2) * 30000)})
		if got, n, err := decodeStream(good); err != nil || n != int64(len(data)) || !bytes.Equal(got, data) {
			t.Fatalf("seed %d: the whole stream: %d bytes, %v", seed, n, err)
		}
		kind, bad := damageStream(t, rng, good)
		kinds[kind]++
		if bytes.Equal(bad, good) {
			t.Fatalf("seed %d: %s changed nothing", seed, kind)
		}
		_, n, err := decodeStream(bad)
		if err == nil || n != 0 {
			t.Errorf("seed %d: %s: %d bytes accepted, %v", seed, kind, n, err)
		}
		var donor *DonorError
		if !errors.Is(err, ErrIncomplete) && !errors.As(err, &donor) {
			t.Errorf("seed %d: %s: %v", seed, kind, err)
		}
	}
	t.Log(kinds)
	if len(kinds) < 12 {
		t.Errorf("only %v", kinds)
	}
}

// damageStream applies a random kind of damage to a valid stream, and returns its name and the result.
func damageStream(t testing.TB, rng *rand.Rand, good []byte) (string, []byte) {
	ends := frameEnds(t, good)
	frames := len(ends) - 1 // the trailer included
	frame := func(i int) []byte { return good[ends[i]:ends[i+1]] }
	join := func(parts ...[]byte) []byte { return bytes.Join(parts, nil) }
	i := rng.IntN(frames)
	switch rng.IntN(13) {
	case 0:
		return "cut anywhere", good[:rng.IntN(len(good))]
	case 1:
		return "cut at a frame", good[:ends[i]]
	case 2:
		return "last frames missing", good[:ends[max(0, frames-1-rng.IntN(3))]]
	case 3:
		return "frame missing", join(good[:ends[i]], good[ends[i+1]:])
	case 4:
		return "frame doubled", join(good[:ends[i+1]], frame(i), good[ends[i+1]:])
	case 5:
		j := rng.IntN(frames)
		if i == j || bytes.Equal(frame(i), frame(j)) {
			return "empty", nil
		}
		i, j = min(i, j), max(i, j)
		return "frames swapped", join(good[:ends[i]], frame(j), good[ends[i+1]:ends[j]], frame(i), good[ends[j+1]:])
	case 6:
		bad := bytes.Clone(good)
		bad[rng.IntN(len(bad))] ^= 1 << rng.IntN(8)
		return "bit flipped", bad
	case 7:
		bad := bytes.Clone(good)
		at := rng.IntN(len(bad))
		return "byte lost", append(bad[:at], bad[at+1:]...)
	case 8:
		at := rng.IntN(len(good) + 1)
		return "bytes inserted", join(good[:at], randomBytes(rng, 1+rng.IntN(40)), good[at:])
	case 9:
		other := encodeStream(t, nil, SendOptions{From: &randomSizeReader{randomBytes(rng, 3000), rng}, Finish: finishOK})
		return "end of another stream", join(good[:ends[i]], other[frameEnds(t, other)[min(i, 1)]:])
	case 10:
		return "an error's text", []byte("ERROR 1045: no way in\n")[:1+rng.IntN(20)]
	case 11:
		return "two streams", join(good, good)
	}
	if ends[i] > len(good)-200 {
		return "trailer alone", join(good[:ends[0]], frame(frames-1))
	}
	bad := bytes.Clone(good)
	at := ends[i] + rng.IntN(100)
	copy(bad[at:], make([]byte, 100))
	if bytes.Equal(bad, good) {
		return "empty", nil
	}
	return "zeros", bad
}

func TestInvariant11TruncationAtEveryByteIsRefused(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	good := encodeStream(t, nil, SendOptions{From: &randomSizeReader{randomBytes(rng, 3000), rng}, Finish: finishOK, Total: 3000})
	for n := range good {
		if _, _, err := decodeStream(good[:n]); !errors.Is(err, ErrIncomplete) || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("cut at %d of %d: %v", n, len(good), err)
		}
	}
}

func FuzzReceive(f *testing.F) {
	rng := rand.New(rand.NewPCG(1, 2))
	good := encodeStream(f, nil, SendOptions{From: &randomSizeReader{randomBytes(rng, 900), rng}, Finish: finishOK})
	f.Add(good)
	f.Add(good[:100])
	f.Add([]byte("nonsense"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		if _, _, err := decodeStream(stream); err == nil && !bytes.Equal(stream, good) {
			t.Error("accepted")
		}
	})
}

// TestSendWritesNoTrailerIfProducerFails includes a producer that fails after its last byte.
func TestSendWritesNoTrailerIfProducerFails(t *testing.T) {
	failed := errors.New("mariadb-backup ended with status 1:\nno \x1b[31mprivilege")
	var out bytes.Buffer
	err := Send(t.Context(), &out, SendOptions{From: strings.NewReader("all of it"), Finish: func() error { return failed }})
	if !errors.Is(err, failed) {
		t.Errorf("send: %v", err)
	}
	_, _, err = decodeStream(out.Bytes())
	var donor *DonorError
	if !errors.As(err, &donor) || donor.Text != "mariadb-backup ended with status 1: no [31mprivilege" {
		t.Errorf("receive: %v", err)
	}
}

func TestEmptyStreamIsRefused(t *testing.T) {
	if _, _, err := decodeStream(encodeStream(t, nil, SendOptions{From: strings.NewReader(""), Finish: finishOK})); !errors.Is(err, ErrIncomplete) {
		t.Errorf("an empty stream: %v", err)
	}
	if _, err := Receive(t.Context(), strings.NewReader(""), ReceiveOptions{}); err == nil {
		t.Error("received to nowhere")
	}
	if err := Send(t.Context(), io.Discard, SendOptions{}); err == nil {
		t.Error("sent from nowhere")
	}
}

// TestSendEndsWithItsContext checks that a sender that loses its lease reports that, even while its producer writes
// nothing.
func TestSendEndsWithItsContext(t *testing.T) {
	near, far := tcpPair(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close(); _ = w.Close() }()
	ctx, cancel := context.WithCancelCause(t.Context())
	result := make(chan error, 1)
	go func() { result <- Send(ctx, near, SendOptions{From: r, Finish: finishOK, StallTimeout: time.Minute}) }()
	if _, err := io.WriteString(w, "some of it"); err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	received := make(chan error, 1)
	first := make(chan struct{}, 10)
	go func() {
		_, err := Receive(t.Context(), far, ReceiveOptions{To: &got, Progress: func(int64, int64) { first <- struct{}{} }})
		received <- err
	}()
	<-first
	cancel(errStale)
	if err := awaitResult(t, result); !errors.Is(err, errStale) {
		t.Errorf("send: %v", err)
	}
	var donor *DonorError
	if err := awaitResult(t, received); !errors.As(err, &donor) || !strings.Contains(donor.Text, errStale.Error()) {
		t.Errorf("receive: %v", err)
	}
}

func TestSendFailsIfReceiverDoesNotRead(t *testing.T) {
	near, _ := tcpPair(t)
	err := Send(t.Context(), near, SendOptions{From: endlessReader{}, Finish: finishOK, StallTimeout: 50 * time.Millisecond})
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("send: %v", err)
	}
}

type endlessReader struct{}

func (endlessReader) Read(b []byte) (int, error) { return len(b), nil }

// TestReceiveDetectsStalls covers an idle connection and a blocked destination. A cancellation is not a stall.
func TestReceiveDetectsStalls(t *testing.T) {
	var stalled *StallError
	t.Run("idle connection", func(t *testing.T) {
		_, far := tcpPair(t)
		_, err := Receive(t.Context(), far, ReceiveOptions{To: io.Discard, StallTimeout: 50 * time.Millisecond})
		if !errors.As(err, &stalled) || stalled.After != 50*time.Millisecond {
			t.Errorf("receive: %v", err)
		}
	})
	t.Run("only estimates", func(t *testing.T) {
		near, far := tcpPair(t)
		go func() {
			frames, err := writeGreeting(near)
			for err == nil {
				time.Sleep(5 * time.Millisecond)
				err = frames.writeControlFrame(kindTotal, make([]byte, 8))
			}
		}()
		_, err := Receive(t.Context(), far, ReceiveOptions{To: io.Discard, StallTimeout: 80 * time.Millisecond})
		if !errors.As(err, &stalled) {
			t.Errorf("receive: %v", err)
		}
	})
	t.Run("blocked destination", func(t *testing.T) {
		near, far := tcpPair(t)
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = r.Close(); _ = w.Close() }()
		done := make(chan error, 1)
		go func() {
			done <- Send(t.Context(), near, SendOptions{From: io.LimitReader(endlessReader{}, 32<<20), Finish: finishOK})
		}()
		_, err = Receive(t.Context(), far, ReceiveOptions{To: w, StallTimeout: 80 * time.Millisecond})
		if !errors.As(err, &stalled) {
			t.Errorf("receive: %v", err)
		}
		_ = far.Close()
		_ = near.Close()
		_ = awaitResult(t, done)
	})
	t.Run("cancelled", func(t *testing.T) {
		_, far := tcpPair(t)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(20*time.Millisecond, func() { cancel(errStale) })
		if _, err := Receive(ctx, far, ReceiveOptions{To: io.Discard, StallTimeout: time.Minute}); !errors.Is(err, errStale) {
			t.Errorf("receive: %v", err)
		}
	})
}

func TestStreamOverTCPIsThrottledAndCounted(t *testing.T) {
	near, far := tcpPair(t)
	data := randomBytes(rand.New(rand.NewPCG(3, 4)), 2<<20)
	var counted atomic.Int64
	result := make(chan error, 1)
	began := time.Now()
	go func() {
		err := Send(t.Context(), near, SendOptions{From: bytes.NewReader(data), Finish: finishOK, Throttle: rate.NewLimiter(8<<20, 256<<10).WaitN,
			OnBytes: func(n int64) { counted.Add(n) }, Total: 2<<20 + 1, StallTimeout: time.Minute})
		result <- errors.Join(err, near.(*net.TCPConn).CloseWrite())
	}()
	var got bytes.Buffer
	var done, total int64
	n, err := Receive(t.Context(), far, ReceiveOptions{To: &got, StallTimeout: time.Minute,
		Progress: func(d, all int64) { done, total = d, all }})
	if err != nil || n != int64(len(data)) || sha256.Sum256(got.Bytes()) != sha256.Sum256(data) {
		t.Errorf("received %d of %d: %v", n, len(data), err)
	}
	if err := awaitResult(t, result); err != nil {
		t.Error(err)
	}
	if done != n || total != n+1 || counted.Load() != n {
		t.Errorf("progress %d of %d, counted %d", done, total, counted.Load())
	}
	if took := time.Since(began); took < 200*time.Millisecond {
		t.Errorf("2 MiB less a burst at 8 MiB/s took %s", took)
	}
}

func TestOneLine(t *testing.T) {
	for in, want := range map[string]string{
		"a\nb\tc\x00": "a b c", " \xff x ": "x", strings.Repeat("é", 600): strings.Repeat("é", 498) + "...",
	} {
		if got := oneLine(in); got != want {
			t.Errorf("%q: %q", in, got)
		}
	}
	if got := fmt.Sprint(&DonorError{Text: "no"}); got != "the donor reported: no" {
		t.Error(got)
	}
}
