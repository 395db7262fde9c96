//go:build proof

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestStatusPage checks what Chromium renders while a replica is rebuilt. With `make screenshots` it takes the manual's
// screenshots.
func TestStatusPage(t *testing.T) {
	t.Parallel()
	settings := maps.Clone(archiveSettings)
	settings["backup.store"], settings["donor.max_rate"] = t.TempDir(), "12MiB"
	c := upWith(t, lab.Options{Engine: lab.MySQL, DataMB: 150, SidecarConfig: settings})
	(&restoreLab{Cluster: c, store: settings["backup.store"]}).awaitWindowAfter(t, time.Time{})

	// A fault on the backup's donor would make the backup faulty too.
	var taker string
	must(t, lab.WaitFor(t.Context(), time.Minute, "the status to show the backup", func(ctx context.Context) (bool, string) {
		status, err := c.Node(1).Status(ctx)
		if err != nil || status.Backups == nil || status.Backups.Newest == nil {
			return false, fmt.Sprint(err)
		}
		taker = status.Backups.Newest.Node
		return true, ""
	}))
	broken, donor := c.Node(2), c.Node(3)
	if taker == donor.Name {
		broken, donor = donor, broken
	}
	page := "http://" + c.Node(1).HTTPAddress() + "/"
	if code, said := runResilver(t, donor, "drill", "--follow"); code != 0 {
		t.Fatal(said)
	}
	backups, err := endedRebuilds(t.Context(), broken, broken.Name)
	must(t, err)

	// On a busy machine, the copy can take less time than the browser needs to start.
	copyEnds := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, broken, "stage.end=wait:"+copyEnds)
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	injectFault(t, c, broken, "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, broken.Name+" to copy", func(ctx context.Context) (bool, string) {
		self, err := broken.OwnStatus(ctx)
		if err != nil || self.Rebuild == nil {
			return false, fmt.Sprint(err)
		}
		return self.Rebuild.Bytes > 20<<20, fmt.Sprint(self.Rebuild.Bytes)
	}))
	requirePageShows(t, page, "DEGRADED: the primary db1 is writable; "+broken.Name+" is being rebuilt", broken.Name+" is being rebuilt from "+donor.Name+" with clone",
		`aria-current="step">copy<`, `role="progressbar"`, "behind db1, donor (BACKUPING)", ">passed<", "test-start: ")
	pictures := cmp.Or(os.Getenv("RESILVER_SCREENSHOTS"), t.TempDir())
	chromium(t, page, "--window-size=1100,1340", "--screenshot="+filepath.Join(pictures, "page.png"))
	chromium(t, page, "--window-size=500,1760", "--force-dark-mode", "--screenshot="+filepath.Join(pictures, "page-phone.png"))
	must(t, os.WriteFile(copyEnds, nil, 0o644))

	// What somebody wrote stays text.
	if code, said := runResilver(t, donor, "pause", "--node", donor.Name, "--reason", `<img src=x onerror="document.title='taken'">`); code != 0 {
		t.Fatal(said)
	}
	awaitHealed(t, broken, len(backups)+1)
	requirePageShows(t, page, ">healed<", "row-missing, cloned from "+donor.Name, "&lt;img src=x onerror=", "<title>DEGRADED: the primary db1 is writable; automatic recovery is paused")

	// Why a broken node is not healed, and what ends that.
	injectFault(t, c, donor, "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, donor.Name+" to be refused a rebuild", func(ctx context.Context) (bool, string) {
		self, err := donor.OwnStatus(ctx)
		return err == nil && strings.Contains(self.Detail, "blocked by safety check paused"), fmt.Sprint(self, err)
	}))
	requirePageShows(t, page, donor.Name+" is not replicating", "blocked by safety check paused", `class="way"`, "<code>resilver resume --node "+donor.Name+"</code>")
}

// requirePageShows renders the page for some seconds, and requires each text in it.
func requirePageShows(t *testing.T, page string, want ...string) {
	t.Helper()
	dom := chromium(t, page, "--dump-dom")
	for _, text := range want {
		if !strings.Contains(dom, text) {
			t.Errorf("the page lacks %q: %s", text, dom)
			return
		}
	}
}

// chromium loads the page in a new headless browser.
func chromium(t *testing.T, page string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args = append([]string{"--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars", "--user-data-dir=" + t.TempDir(),
		"--virtual-time-budget=3000"}, args...)
	cmd := exec.CommandContext(ctx, "chromium", append(args, page)...)
	var errors strings.Builder
	cmd.Stderr = &errors
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("chromium: %v: %s", err, errors.String())
	}
	return string(out)
}
