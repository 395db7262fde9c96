package policy

import (
	"fmt"
	"maps"
	"slices"

	"resilver/config"
)

// A method that blocks DDL for a whole clone is not run on the primary, unless the operator has accepted that and no
// other method can be used.

// blocksDDL reports whether a clone method blocks DDL on its donor from start to end. XtraBackup holds LOCK INSTANCE FOR
// BACKUP. CLONE would do so only with clone_block_ddl=ON on its recipient, which is a mysqld that reads no option file.
func blocksDDL(method string) bool { return method == config.MethodXtrabackup }

// CloneMethods returns the methods with which the donor may be cloned, in order of preference. It needs in.Facts.
func (in Input) CloneMethods(donor string, isPrimary bool) []string {
	methods := in.compatibleMethods()
	if !isPrimary || in.acceptsBlockedDDL(donor) && in.needsBlockedDDL(donor) {
		return methods
	}
	return slices.DeleteFunc(methods, blocksDDL)
}

// cloneMethod returns the method that is tried first with the donor, or "" if there is none.
func (in Input) cloneMethod(donor, primary string) string {
	if methods := in.CloneMethods(donor, donor != "" && donor == primary); len(methods) > 0 {
		return methods[0]
	}
	return ""
}

// compatibleMethods returns the configured methods that support this node. If a method was requested, it omits the others.
func (in Input) compatibleMethods() []string {
	return slices.DeleteFunc(slices.Clone(in.Facts.Methods), func(m string) bool { return in.Method != "" && m != in.Method })
}

// incompatibleMethods says why each other configured method, or else the requested one, does not support this node.
func (in Input) incompatibleMethods() (reasons []string) {
	for _, method := range slices.Sorted(maps.Keys(in.Facts.MethodReasons)) {
		if in.Method == "" || in.Method == method {
			reasons = append(reasons, method+": "+in.Facts.MethodReasons[method])
		}
	}
	return reasons
}

// needsBlockedDDL reports whether the preferred method blocks DDL, and no other can replace it with this donor.
func (in Input) needsBlockedDDL(donor string) bool {
	methods := in.compatibleMethods()
	if len(methods) == 0 || !blocksDDL(methods[0]) {
		return false
	}
	lacksPlugin := slices.ContainsFunc(in.Facts.Donors, func(d DonorFacts) bool {
		return d.Node == donor && d.State != nil && len(d.State.Contents.MissingForClone) > 0
	})
	return lacksPlugin || len(slices.DeleteFunc(methods, blocksDDL)) == 0
}

// acceptsBlockedDDL reports whether the operator has accepted that a clone blocks the primary's DDL. One of --from and
// --method is not enough, because it leaves the other choice to resilver. A restore counts, because only the primary has
// the restored data, and it may stay read-only until it has a replica.
func (in Input) acceptsBlockedDDL(primary string) bool {
	named := in.From == primary && !in.AutomaticDonor && blocksDDL(in.Method)
	return named || in.Policy.Donor.Primary == config.PrimaryAllowed || in.predatesRestore()
}

// blockedDDLReason returns why no clone method may be used with the primary as the donor, and how to fix that. It returns
// "" if a method may be used, or if the primary's role is not the obstacle.
func (in Input) blockedDDLReason(primary string) string {
	if in.Facts == nil || !in.needsBlockedDDL(primary) || in.acceptsBlockedDDL(primary) {
		return ""
	}

	accepting := in.operatorRequest()
	accepting.From, accepting.Method = primary, in.compatibleMethods()[0]
	accepting.Rejoin = false // `resilver rejoin` has no --from

	fix := "use method `clone`"
	if reason := in.Facts.MethodReasons[config.MethodClone]; reason != "" {
		fix += " (not possible yet: " + reason + ")"
	} else if !slices.Contains(in.Facts.Methods, config.MethodClone) {
		fix = "add `clone` to rebuild.methods"
	}
	return fmt.Sprintf("is the primary, and %s would block its DDL for the whole clone. Fix: %s. To accept blocked DDL, "+
		"run `%s` on %s, or set `donor.primary: allowed`", accepting.Method, fix, accepting.QuotedCommand(), in.View.Self)
}
