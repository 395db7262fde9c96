package rebuild

import (
	"errors"

	"resilver/healing/method"
	"resilver/healing/transfer"
)

// donorError is a copy that came to nothing by its donor. Nothing is wrong with
// this node: the donor is left alone for a while, and the next one gets its turn.
type donorError struct {
	err    error
	passes bool // by itself, as a restart does: the while is a short one
}

func (e *donorError) Error() string { return "the donor is left alone for a while: " + e.err.Error() }

func (e *donorError) Unwrap() error { return e.err }

// donorsFault is what a donor is left alone for, empty where it is not to blame,
// and whether that passes by itself.
func donorsFault(err error) (why string, passes bool) {
	if own, is := errors.AsType[*donorError](err); is {
		return own.err.Error(), own.passes
	}
	if aboutLease(err) {
		return "", false
	}
	return toolsComplaint(err), false
}

func toolsComplaint(err error) string {
	var (
		said          *transfer.DonorError
		refused       *method.RefusedError
		stalled       *method.StallError
		streamStalled *transfer.StallError
	)
	switch {
	case errors.As(err, &said):
		if said.Blameless || method.Overtaken(said.Text) {
			return ""
		}
		return said.Error()
	case errors.As(err, &refused):
		if refused.Here() {
			return ""
		}
		return refused.Error()
	case errors.As(err, &stalled):
		return stalled.Error()
	case errors.As(err, &streamStalled):
		return streamStalled.Error()
	}
	return ""
}
