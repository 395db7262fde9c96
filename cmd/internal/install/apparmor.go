package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
)

// This file lets an AppArmor-confined mysqld use the staging area. It adds rules to the file that the profile includes
// for local additions, and never changes a profile or its mode.

const (
	appArmorDir    = "/etc/apparmor.d/"
	appArmorLocal  = appArmorDir + "local/"
	loadedProfiles = "/sys/kernel/security/apparmor/profiles"

	// appArmorMark ends each rule that an installation may replace or remove.
	appArmorMark = " # added by `resilver install`"
)

var localInclude = regexp.MustCompile(`(?m)^\s*#?include\s+(?:if exists\s+)?<local/([\w.-]+)>`)

// appArmorProfile is the profile of mysqld. Its zero value means that there is none.
type appArmorProfile struct {
	path  string
	local string // the file for local additions; empty if the profile includes none
}

// appArmorProfile finds the AppArmor profile of mysqld's binary. It returns the zero value if there is none.
func (p *planner) appArmorProfile() appArmorProfile {
	path := appArmorDir + sandbox.AppArmorProfile(p.Root, p.Process.binary())
	text, err := os.ReadFile(p.Root + path)
	if err != nil {
		return appArmorProfile{}
	}

	profile := appArmorProfile{path: path}
	if match := localInclude.FindSubmatch(text); match != nil {
		profile.local = appArmorLocal + string(match[1])
	}
	return profile
}

// binary returns the path of the mysqld executable, which may follow a dynamic loader on the command line.
func (p Process) binary() string { return p.Program.Prefix[len(p.Program.Prefix)-1] }

// appArmorMode returns the mode, such as enforce, in which the kernel has loaded a binary's profile, or "" if it has not.
func (m Machine) appArmorMode(binary string) string {
	text, _ := os.ReadFile(m.Root + loadedProfiles) // it is missing without AppArmor
	for line := range strings.Lines(string(text)) {
		name, mode, _ := strings.Cut(strings.TrimSpace(line), " (")
		if name == binary || name == filepath.Base(binary) {
			return strings.TrimSuffix(mode, ")")
		}
	}
	return ""
}

// checkAppArmor reports a problem if AppArmor enforces a profile for mysqld, and that profile includes no file for
// local additions, where resilver would put its rules. The problem is an error if the installation needs a clone, and
// otherwise a note.
func (p *planner) checkAppArmor(context.Context) error {
	binary := p.Process.binary()
	if p.appArmorMode(binary) != "enforce" || p.appArmorProfile().local != "" {
		return nil
	}

	name := sandbox.AppArmorProfile(p.Root, binary)
	return p.reportCloneObstacle(fmt.Errorf("AppArmor confines mysqld, and %s includes no local file to which resilver could add the rules for a clone. "+
		"Fix: add the line `include if exists <local/%s>` before the closing brace of that profile", appArmorDir+name, quote.Line(name)))
}

// planAppArmor plans to add AppArmor rules that let mysqld use the staging areas, the directories in which rebuilds
// store clones. It does so even if mysqld's profile is not loaded now, because the next boot may load it.
func (p *planner) planAppArmor(context.Context) error {
	s, profile := p.Server, p.appArmorProfile()
	if profile.local == "" {
		return nil
	}

	existing, err := os.ReadFile(p.Root + profile.local)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the include may be optional
		return fmt.Errorf("read mysqld's local AppArmor rules: %w", err)
	}

	text := withoutOwnAppArmorRules(string(existing))
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	server := mysqld.LastSeen{Datadir: s.Observation.Datadir, Paths: s.Paths, Observation: s.Observation}
	for _, dir := range stagingAreas(server, p.Config.Rebuild.StagingDir) {
		text += appArmorRule(dir) + appArmorMark + "\n"
	}

	if text != string(existing) {
		p.planAppArmorWrite("add AppArmor rules for the staging area to ", profile, p.Process.binary(), string(existing), text)
	}
	return nil
}

// appArmorRule returns an AppArmor rule that allows reading, writing and locking in dir and everything below it.
func appArmorRule(dir string) string {
	return strings.Replace(quote.AppArmor(dir), "/**", "/{,**}", 1) + " rwk," // an asterisk in dir is escaped
}

// withoutOwnAppArmorRules returns the text of an AppArmor file without the rules that resilver has added. Those are the
// lines that end in appArmorMark.
func withoutOwnAppArmorRules(text string) string {
	isOwnRule := func(line string) bool { return strings.HasSuffix(strings.TrimSpace(line), appArmorMark) }
	return strings.Join(slices.DeleteFunc(strings.SplitAfter(text, "\n"), isOwnRule), "")
}

// planAppArmorWrite plans to write text to profile.local, the file for local additions to an AppArmor profile. If the
// profile is loaded, the change also reloads it in its current mode. If the reload fails, the change restores the
// file's previous text, so that the next installation writes and reloads again. action is the first part of the
// change's description.
func (p *planner) planAppArmorWrite(action string, profile appArmorProfile, binary, previous, text string) {
	p.addChange(action+profile.local, func(ctx context.Context) error {
		mode := p.appArmorMode(binary)
		if err := p.write(file{profile.local, 0o644, text}); err != nil {
			return err
		}
		if mode == "" || !p.exists(profile.path) {
			return nil
		}

		reload := []string{"apparmor_parser", "--replace", "--skip-read-cache"}
		if mode == "complain" {
			reload = append(reload, "--Complain")
		}
		if _, err := p.Run(ctx, append(reload, profile.path)...); err != nil {
			return errors.Join(err, p.write(file{profile.local, 0o644, previous}))
		}
		return nil
	})
}

// planAppArmorRemoval plans the removal of resilver's AppArmor rules, and leaves the operator's own rules in place.
func (p *planner) planAppArmorRemoval() {
	paths, _ := filepath.Glob(p.Root + appArmorLocal + "*")
	for _, path := range paths {
		existing, _ := os.ReadFile(path)
		text := withoutOwnAppArmorRules(string(existing))
		if text == string(existing) {
			continue
		}

		name := filepath.Base(path)
		profile := appArmorProfile{path: appArmorDir + name, local: appArmorLocal + name}
		p.planAppArmorWrite("remove resilver's rules from ", profile, appArmorBinary(name), string(existing), text)
	}
}

// appArmorBinary returns the path of the binary that a profile is named after. It reverses [sandbox.AppArmorProfile].
func appArmorBinary(profile string) string { return "/" + strings.ReplaceAll(profile, ".", "/") }
