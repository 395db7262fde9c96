package lab

import (
	"errors"
	"os"
	"testing"
)

// The test asks for a thaw, so that a broken check cannot freeze the machine's file system.
func TestDiskIoctlRefusesOtherFileSystems(t *testing.T) {
	n := &Node{dir: t.TempDir()}
	if err := n.diskIoctl(ioctlThaw); !errors.Is(err, errNoOwnDisk) {
		t.Errorf("without an image: got %v, want %v", err, errNoOwnDisk)
	}

	if err := os.WriteFile(n.diskImage(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := n.diskIoctl(ioctlThaw); !errors.Is(err, errNoOwnDisk) {
		t.Errorf("with an image that is not mounted: got %v, want %v", err, errNoOwnDisk)
	}
	if err := n.ThawDisk(); err != nil {
		t.Errorf("ThawDisk without an OwnDisk: %v", err)
	}
}
