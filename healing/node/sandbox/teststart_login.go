package sandbox

import "strings"

// maintenanceScript returns the part of the init file that sets the host's maintenance login. mysqld runs that file
// with all privileges, so the sidecar's account needs none to manage accounts. This part comes last, because mysqld
// skips the rest of the file after an error.
func (o *Options) maintenanceScript() string {
	if o.Maintenance.IsZero() {
		return ""
	}
	return strings.Join(o.Maintenance.Statements(detectEngine(o.Paths).flavor), ";\n") + ";\n"
}
