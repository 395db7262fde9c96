package provision

import (
	"errors"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func TestProvisioningStatusSaysWhatHappens(t *testing.T) {
	unknown := model.Guard{ID: "disk-space", Verdict: model.Unknown, Reason: "not measured"}
	failed := model.Guard{ID: "staging-place", Verdict: model.Fail, Reason: "world-writable"}
	refused := admin.Refuse([]model.Guard{unknown, failed})

	for _, c := range []struct {
		lease *model.LeaseInfo
		err   error
		want  string
	}{
		{nil, nil, "it is waiting to be cloned as a replica (see"},
		{nil, errors.New("timeout"), "it is waiting to be cloned as a replica (see"},
		{nil, refused, "safety check staging-place blocks provisioning: world-writable (see `resilver plan --provision` on db2)"},
		{nil, admin.Refuse([]model.Guard{unknown}), "safety check disk-space blocks provisioning: not measured"},
		{&model.LeaseInfo{Holder: "db3"}, refused, "it is waiting to be cloned as a replica, after db3"},
		{&model.LeaseInfo{Holder: "db2"}, nil, "it is being cloned"},
	} {
		if got := provisioningText("db2", c.lease, blockerOf(c.err, "db2", c.lease)); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestOwnLeaseDoesNotBlockProvisioning(t *testing.T) {
	refused := admin.Refuse([]model.Guard{{ID: "lease", Verdict: model.Fail, Reason: "rebuild lease held by db2"}})
	if blocker := blockerOf(refused, "db2", &model.LeaseInfo{Holder: "db2"}); blocker != nil {
		t.Errorf("the status would name %+v once the clone has ended", blocker)
	}
}
