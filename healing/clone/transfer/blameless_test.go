package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestBlamelessErrorsAreRecognized(t *testing.T) {
	lease := errors.New("the lease is gone")
	for why, want := range map[error]bool{fmt.Errorf("send: %w", lease): true, errors.New(" the tool died"): false} {
		var stream bytes.Buffer
		_ = Send(t.Context(), &stream, SendOptions{From: strings.NewReader(""), Finish: func() error { return why }, Blameless: []error{lease}}) // which returns why
		_, err := Receive(t.Context(), &stream, ReceiveOptions{To: io.Discard})
		if said, is := errors.AsType[*DonorError](err); !is || said.Blameless != want || !strings.HasSuffix(said.Text, strings.TrimSpace(why.Error())) {
			t.Errorf("%v: %+v", why, said)
		}
	}
}
