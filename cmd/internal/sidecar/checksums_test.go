package sidecar

import (
	"errors"
	"testing"
	"testing/synctest"

	"resilver/watchdog/model"
)

func TestUrgentChecksumsDoNotWaitForRoutineOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lanes := newChecksumLanes()
		if _, err := lanes.enter(t.Context(), model.ChecksumRequest{}); err != nil {
			t.Fatal(err)
		}

		for _, urgent := range []model.ChecksumRequest{{Urgent: true}, {Token: 7}} {
			leave, err := lanes.enter(t.Context(), urgent)
			if err != nil {
				t.Fatalf("%+v: %v", urgent, err)
			}
			leave()
		}
		if _, err := lanes.enter(t.Context(), model.ChecksumRequest{}); !errors.Is(err, errLaneBusy) {
			t.Errorf("a second routine request got %v, want %v", err, errLaneBusy)
		}
	})
}
