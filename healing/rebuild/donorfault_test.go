package rebuild

import (
	"errors"
	"fmt"
	"testing"

	"resilver/healing/transfer"
	"resilver/watchdog"
)

func TestWhoseFaultACopyIs(t *testing.T) {
	says := func(text string) error { return fmt.Errorf("stage: %w", &transfer.DonorError{Text: text}) }
	for _, c := range []struct {
		err    error
		donors bool
	}{
		{&donorError{errors.New("it lacks a schema"), false}, true},
		{says("mariadb-backup: exit status 1: Was only able to copy log from 1 to 2"), true},
		{says("mariadb-backup: exit status 1: [00] FATAL ERROR: Can't open datafile s0/t1"), false},
		{says("mbstream: out-of-order chunk: real offset = 0"), false},
		{&transfer.DonorError{Text: watchdog.ErrTokenStale.Error(), Blameless: true}, false},
		{errors.New("no space left on device"), false},
		{nil, false},
	} {
		if got, _ := donorsFault(c.err); (got != "") != c.donors {
			t.Errorf("%v: donor's fault %q, want one: %t", c.err, got, c.donors)
		}
	}
}
