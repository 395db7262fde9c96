package transfer

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"strings"

	"resilver/config/quote"
)

// A stream is a greeting and then frames. Each frame's checksum goes over its
// header and payload and begins with the checksum of the frame before, the
// first with that of the greeting's random number: a frame that is missing,
// doubled, in another place, or from another stream is found where it stands.
//
//	greeting: magic (16) random (16)
//	frame:    kind (1) zero (3) length (4) number (8) crc32c (4) payload
//
// Numbers are big-endian. A whole stream ends with a trailer, which says how
// many bytes and frames of data there were and the SHA-256 of their checksums,
// and with nothing after it. Each frame's bytes are proved by its checksum, and
// against an attacker on the line by TLS; the order and the whole by the chain and
// the trailer. Tools say "OK" to less (mbstream, cut at a chunk; R22).
const (
	magic      = "resilver-copy/2\n"
	randomSize = 16
	headerSize = 20
	// maxPayload bounds what a receiver holds at once.
	maxPayload = 1 << 20
	// maxErrorText bounds an error's line.
	maxErrorText = 1000
)

// Kinds of frames.
const (
	kindData    = 'D'
	kindTotal   = 'I' // payload: bytes expected in all (8), an estimate
	kindError   = 'E' // payload: one line of text; the stream ends here
	kindTrailer = 'T' // payload: bytes (8) data frames (8) SHA-256 of their checksums (32)
)

const trailerSize = 8 + 8 + sha256.Size

// ErrIncomplete is a stream that is not whole, for whatever reason.
var ErrIncomplete = errors.New("the stream is incomplete or damaged")

// ErrConnectionLost means that the connection to the donor failed or was closed in the middle of a transfer.
var ErrConnectionLost = errors.New("the connection to the donor was lost")

// DonorError is what the donor said instead of the end of a stream.
type DonorError struct {
	Text string
	// Blameless says that the cause was not the donor's: see SendOptions.
	Blameless bool
}

// blamelessMark begins such a line. No other has a blank there, and earlier releases drop it.
const blamelessMark = ' '

// parseDonorError reads such a line. Earlier releases have no mark, and these words for their lease.
func parseDonorError(line string) *DonorError {
	e := &DonorError{Text: oneLine(line), Blameless: line != "" && line[0] == blamelessMark}
	for _, words := range []string{"token not applied here yet", "token is not that of the lease in force", "no quorum: no raft leader answered"} {
		e.Blameless = e.Blameless || strings.Contains(line, words)
	}
	return e
}

func (e *DonorError) Error() string { return "the donor reported: " + e.Text }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksumChain is the state that both ends keep of a stream.
type checksumChain struct {
	crc        uint32
	nextFrame  uint64    // of the next frame
	dataBytes  uint64    // of data
	dataFrames uint64    // of data
	digest     hash.Hash // of the checksums of data frames
}

func newChecksumChain(random []byte) *checksumChain {
	return &checksumChain{crc: crc32.Checksum(random, castagnoli), digest: sha256.New()}
}

// advance returns the checksum of the next frame.
func (s *checksumChain) advance(header, payload []byte) uint32 {
	s.crc = crc32.Update(crc32.Update(s.crc, castagnoli, header), castagnoli, payload)
	s.nextFrame++
	return s.crc
}

// countData counts the data of the frame that next was just called for.
func (s *checksumChain) countData(data []byte) {
	s.dataBytes += uint64(len(data))
	s.dataFrames++
	s.digest.Write(binary.BigEndian.AppendUint32(nil, s.crc))
}

// trailer is what both ends must agree on.
func (s *checksumChain) trailer() []byte {
	b := make([]byte, 0, trailerSize)
	b = binary.BigEndian.AppendUint64(b, s.dataBytes)
	b = binary.BigEndian.AppendUint64(b, s.dataFrames)
	return s.digest.Sum(b)
}

// frameWriter writes frames, each in one Write.
type frameWriter struct {
	w     io.Writer
	chain *checksumChain
}

// writeGreeting begins a stream.
func writeGreeting(w io.Writer) (*frameWriter, error) {
	b := append(make([]byte, 0, len(magic)+randomSize), magic...)
	b = b[:cap(b)]
	if _, err := rand.Read(b[len(magic):]); err != nil {
		return nil, fmt.Errorf("begin a stream: %w", err)
	}
	if _, err := w.Write(b); err != nil {
		return nil, fmt.Errorf("write a stream: %w", err)
	}
	return &frameWriter{w: w, chain: newChecksumChain(b[len(magic):])}, nil
}

// writeFrame writes the frame whose payload stands in buf after room for a header.
func (f *frameWriter) writeFrame(kind byte, buf []byte) error {
	header, payload := buf[:headerSize], buf[headerSize:]
	header[0], header[1], header[2], header[3] = kind, 0, 0, 0
	binary.BigEndian.PutUint32(header[4:], uint32(len(payload)))
	binary.BigEndian.PutUint64(header[8:], f.chain.nextFrame)
	binary.BigEndian.PutUint32(header[16:], f.chain.advance(header[:16], payload))
	if kind == kindData {
		f.chain.countData(payload)
	}
	if _, err := f.w.Write(buf); err != nil {
		return fmt.Errorf("write a stream: %w", err)
	}
	return nil
}

// writeControlFrame writes a frame that is not data.
func (f *frameWriter) writeControlFrame(kind byte, payload []byte) error {
	return f.writeFrame(kind, append(make([]byte, headerSize), payload...))
}

// frameReader reads frames and believes none of them before its checksum.
type frameReader struct {
	r     io.Reader
	chain *checksumChain
	buf   []byte
}

func incompleteErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrIncomplete, fmt.Errorf(format, args...))
}

func readGreeting(r io.Reader) (*frameReader, error) {
	b := make([]byte, len(magic)+randomSize)
	n, err := io.ReadFull(r, b)
	if got := string(b[:n]); n > 0 && !strings.HasPrefix(got, magic) && !strings.HasPrefix(magic, got) {
		return nil, incompleteErrorf("not a resilver stream: it begins with %q", got)
	}
	if err != nil {
		return nil, incompleteErrorf("it ended inside its header: %w", connectionLost(err))
	}
	return &frameReader{r: r, chain: newChecksumChain(b[len(magic):])}, nil
}

// readFrame reads one frame. Its payload is valid until the next one.
func (f *frameReader) readFrame() (byte, []byte, error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(f.r, header[:]); err != nil {
		return 0, nil, incompleteErrorf("read frame %d: %w", f.chain.nextFrame, connectionLost(err))
	}
	length, number := binary.BigEndian.Uint32(header[4:]), binary.BigEndian.Uint64(header[8:])
	if header[1]|header[2]|header[3] != 0 || length > maxPayload {
		return 0, nil, incompleteErrorf("frame %d has an invalid header", f.chain.nextFrame)
	}
	if number != f.chain.nextFrame {
		return 0, nil, incompleteErrorf("received frame %d, expected frame %d", number, f.chain.nextFrame)
	}
	if int(length) > len(f.buf) {
		f.buf = make([]byte, max(length, bufferSize/4))
	}
	payload := f.buf[:length]
	if _, err := io.ReadFull(f.r, payload); err != nil {
		return 0, nil, incompleteErrorf("frame %d is truncated: %w", number, connectionLost(err))
	}
	if f.chain.advance(header[:16], payload) != binary.BigEndian.Uint32(header[16:]) {
		return 0, nil, incompleteErrorf("frame %d does not match its checksum", number)
	}
	return header[0], payload, nil
}

// connectionLost wraps the error of a read that needed more data.
func connectionLost(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("%w: %w", ErrConnectionLost, err)
}

// oneLine makes text fit for a frame, a log and a terminal.
func oneLine(text string) string {
	text = strings.Join(strings.Fields(quote.Line(text)), " ")
	if len(text) > maxErrorText {
		text = strings.ToValidUTF8(text[:maxErrorText-3], "") + "..."
	}
	return text
}
