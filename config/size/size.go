// Package size formats byte counts for display. Package config parses the sizes in a configuration. It imports no
// other package of this module.
package size

import "fmt"

// Text formats a size such as "1.2 GiB". Below 1 KiB it is exact, as in "812 B".
func Text(bytes int64) string {
	sign, value := "", float64(bytes)
	if value < 0 {
		sign, value = "-", -value
	}
	if value < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}

	units := []string{"KiB", "MiB", "GiB", "TiB"}
	unit := -1
	for value >= 1024 && unit < len(units)-1 {
		value /= 1024
		unit++
	}
	return fmt.Sprintf("%s%.1f %s", sign, value, units[unit])
}
