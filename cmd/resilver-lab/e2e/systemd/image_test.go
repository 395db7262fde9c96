//go:build proof

package systemd

import (
	"testing"

	"resilver/cmd/resilver-lab/testmachine"
)

// TestImages builds the machines' images unless they exist. `make images` runs it ahead of time.
func TestImages(t *testing.T) {
	for _, suite := range []string{"bookworm", "trixie", "mysql"} {
		t.Run(suite, func(t *testing.T) {
			t.Parallel()
			if _, err := testmachine.Image(t.Context(), suite, t.Logf); err != nil {
				t.Fatal(err)
			}
		})
	}
	for _, suite := range []string{"bookworm", "mysql"} {
		t.Run(suite+"-ssh", func(t *testing.T) {
			t.Parallel()
			if _, err := testmachine.SSHImage(t.Context(), suite, t.Logf); err != nil {
				t.Fatal(err)
			}
		})
	}
}
