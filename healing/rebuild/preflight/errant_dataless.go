package preflight

import "resilver/watchdog/gtidset"

// isKnownDataless reports whether all of an errant set was found to change no data while its binary
// logs could still be read.
func (g *factCollector) isKnownDataless(set string) bool {
	if g.checker.Dataless == nil {
		return false
	}
	known := g.checker.Dataless()
	unchecked, err := gtidset.Subtract(set, known.GTIDs)
	if err != nil || unchecked != "" {
		return false
	}
	// On MariaDB the verdict says nothing about the transactions up to Shared.
	unchecked, err = gtidset.Subtract(known.Shared, g.checker.PrimaryAtDetection(g.facts.Primary.Observation).Executed)
	return err == nil && unchecked == ""
}

// purgedWithData returns what this node lacks and the primary has purged. On MySQL the primary's
// GTIDs without data do not count, because this node covers them with empty transactions.
func (g *factCollector) purgedWithData() (string, error) {
	primary := g.facts.Primary
	lacks, err := primary.Observation.PurgedBeyond(g.facts.Self.Executed)
	if err != nil || lacks == "" || primary.SkippableGTIDs() == "" {
		return lacks, err
	}
	return gtidset.Subtract(lacks, primary.SkippableGTIDs())
}
