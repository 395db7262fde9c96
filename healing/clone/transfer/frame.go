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

// A stream consists of a greeting and a sequence of frames. Numbers are big-endian, and sizes are in bytes:
//
//	greeting: magic (16) random (16)
//	frame:    kind (1) zero (3) length (4) number (8) crc32c (4) payload
//
// Each frame's checksum covers its header and payload, and is seeded with the checksum of the previous frame. The first
// is seeded with the checksum of the greeting's random bytes. So a frame that is missing, duplicated, out of order or
// from another stream is detected at once. TLS, not the checksums, protects against an attacker on the network.
//
// A complete stream ends with a trailer, which holds the number of data bytes and data frames, and the SHA-256 of their
// checksums. The tools' own checks are not enough: mbstream accepts a stream that is truncated at a chunk boundary.
const (
	magic      = "resilver-copy/2\n"
	randomSize = 16
	headerSize = 20
	// maxPayload limits the memory that a receiver needs for a frame.
	maxPayload = 1 << 20
	// maxErrorText limits the length of an error message.
	maxErrorText = 1000
)

// The kinds of frames.
const (
	kindData    = 'D'
	kindTotal   = 'I' // payload: estimated total bytes (8)
	kindError   = 'E' // payload: one line of text; it ends the stream
	kindTrailer = 'T' // payload: data bytes (8), data frames (8), SHA-256 of their checksums (32)
)

const trailerSize = 8 + 8 + sha256.Size

// ErrIncomplete means that a stream is truncated or corrupt.
var ErrIncomplete = errors.New("the stream is incomplete or damaged")

// ErrConnectionLost means that the connection to the donor failed or was closed in the middle of a transfer.
var ErrConnectionLost = errors.New("the connection to the donor was lost")

// DonorError is an error that the donor sent in place of the trailer.
type DonorError struct {
	Text string
	// Blameless means that the donor was not at fault; see [SendOptions].
	Blameless bool
}

// blamelessMark is the first byte of an error frame if the donor is not at fault. No other error text starts with a
// space.
const blamelessMark = ' '

// parseDonorError decodes the payload of an error frame from the donor. It sets Blameless if the payload starts with
// blamelessMark, which says that the donor is not at fault.
func parseDonorError(payload string) *DonorError {
	blameless := payload != "" && payload[0] == blamelessMark
	return &DonorError{Text: oneLine(payload), Blameless: blameless}
}

func (e *DonorError) Error() string { return "the donor reported: " + e.Text }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksumChain is the running checksum of a stream, with the totals for its trailer. Both ends compute it.
type checksumChain struct {
	crc        uint32 // the checksum of the last frame
	nextFrame  uint64 // the sequence number of the next frame
	dataBytes  uint64
	dataFrames uint64
	digest     hash.Hash // covers the checksums of the data frames
}

// newChecksumChain returns the running checksum for the frames of a new stream. It starts from seed, the random bytes
// in the stream's header.
func newChecksumChain(seed []byte) *checksumChain {
	return &checksumChain{crc: crc32.Checksum(seed, castagnoli), digest: sha256.New()}
}

// advance updates the stream's running checksum with one frame, and increments the frame number. It returns the new
// checksum, which is also that frame's checksum.
func (s *checksumChain) advance(header, payload []byte) uint32 {
	s.crc = crc32.Update(crc32.Update(s.crc, castagnoli, header), castagnoli, payload)
	s.nextFrame++
	return s.crc
}

// countData adds a data frame to the byte count, the frame count and the digest that are sent at the end of the stream.
// Call advance for that frame first.
func (s *checksumChain) countData(data []byte) {
	s.dataBytes += uint64(len(data))
	s.dataFrames++
	s.digest.Write(binary.BigEndian.AppendUint32(nil, s.crc))
}

// trailer returns the payload of the trailer, the frame that ends a stream. It holds the number of data bytes and data
// frames so far, and a digest of those frames' checksums.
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

// writeGreeting starts a stream with the magic string and a random seed for the checksums.
func writeGreeting(w io.Writer) (*frameWriter, error) {
	greeting := make([]byte, len(magic)+randomSize)
	copy(greeting, magic)
	seed := greeting[len(magic):]
	if _, err := rand.Read(seed); err != nil {
		return nil, fmt.Errorf("begin a stream: %w", err)
	}

	if _, err := w.Write(greeting); err != nil {
		return nil, fmt.Errorf("write a stream: %w", err)
	}
	return &frameWriter{w: w, chain: newChecksumChain(seed)}, nil
}

// writeFrame writes one frame. buf holds headerSize bytes of room for the header, followed by the payload.
func (f *frameWriter) writeFrame(kind byte, buf []byte) error {
	header, payload := buf[:headerSize], buf[headerSize:]
	header[0] = kind
	clear(header[1:4])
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

// writeControlFrame writes a size estimate, an error or the trailer.
func (f *frameWriter) writeControlFrame(kind byte, payload []byte) error {
	return f.writeFrame(kind, append(make([]byte, headerSize), payload...))
}

// frameReader reads frames, and returns none before it has verified the checksum.
type frameReader struct {
	r     io.Reader
	chain *checksumChain
	buf   []byte
}

// incompleteErrorf returns a formatted error that wraps ErrIncomplete.
func incompleteErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrIncomplete, fmt.Errorf(format, args...))
}

// readGreeting checks the magic string at the start of a stream, and returns a reader for the frames after it.
func readGreeting(r io.Reader) (*frameReader, error) {
	greeting := make([]byte, len(magic)+randomSize)
	n, err := io.ReadFull(r, greeting)

	// Even a short read can show that this is another kind of stream.
	received := string(greeting[:n])
	if n > 0 && !strings.HasPrefix(received, magic) && !strings.HasPrefix(magic, received) {
		return nil, incompleteErrorf("not a resilver stream: it begins with %q", received)
	}
	if err != nil {
		return nil, incompleteErrorf("it ended inside its header: %w", connectionLost(err))
	}
	return &frameReader{r: r, chain: newChecksumChain(greeting[len(magic):])}, nil
}

// readFrame reads and verifies one frame. The payload is valid until the next call.
func (f *frameReader) readFrame() (kind byte, payload []byte, err error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(f.r, header[:]); err != nil {
		return 0, nil, incompleteErrorf("read frame %d: %w", f.chain.nextFrame, connectionLost(err))
	}

	length := binary.BigEndian.Uint32(header[4:])
	number := binary.BigEndian.Uint64(header[8:])
	if header[1]|header[2]|header[3] != 0 || length > maxPayload {
		return 0, nil, incompleteErrorf("frame %d has an invalid header", f.chain.nextFrame)
	}
	if number != f.chain.nextFrame {
		return 0, nil, incompleteErrorf("received frame %d, expected frame %d", number, f.chain.nextFrame)
	}

	if int(length) > len(f.buf) {
		f.buf = make([]byte, max(length, bufferSize/4))
	}
	payload = f.buf[:length]
	if _, err := io.ReadFull(f.r, payload); err != nil {
		return 0, nil, incompleteErrorf("frame %d is truncated: %w", number, connectionLost(err))
	}

	if f.chain.advance(header[:16], payload) != binary.BigEndian.Uint32(header[16:]) {
		return 0, nil, incompleteErrorf("frame %d does not match its checksum", number)
	}
	return header[0], payload, nil
}

// connectionLost wraps a read error in ErrConnectionLost. More data was expected, so io.EOF becomes
// io.ErrUnexpectedEOF.
func connectionLost(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("%w: %w", ErrConnectionLost, err)
}

// oneLine turns text into a single line of limited length that is safe for a frame, a log and a terminal.
func oneLine(text string) string {
	text = strings.Join(strings.Fields(quote.Line(text)), " ")
	if len(text) > maxErrorText {
		text = strings.ToValidUTF8(text[:maxErrorText-3], "") + "..."
	}
	return text
}
