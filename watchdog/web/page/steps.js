// steps maps each step of a rebuild, in order, to its description and its phase.
export const steps = {
  preflight: ["repeats the safety checks", "before"],
  repair: ["replaces the rows that differ", "rows"],
  quarantine: ["prepares a directory for the old datadir", "before"],
  rewind: ["rolls back errant transactions", "rows"],
  wipe: ["removes the old data first, as requested", "away"],
  stage: ["copies the data into a directory beside the live datadir", "copy"],
  prepare: ["makes the clone consistent", "copy"],
  own: ["sets the clone's file ownership and server identity", "copy"],
  upgrade: ["upgrades the backup to this node's release series", "rows"],
  replay: ["applies archived transactions to the backup", "rows"],
  rehearse: ["test-starts the clone with a temporary mysqld", "trial"],
  keep: ["saves the clone as a backup", "copy"],
  fence: ["stops the cluster's writes and replication", "away"],
  stop: ["stops mysqld", "away"],
  swap: ["swaps the clone with the live datadir", "away"],
  start: ["starts mysqld on the new datadir", "away"],
  attach: ["starts replication", "away"],
  verify: ["checks that replication runs and catches up", "proof"],
  settle: ["cleans up", "proof"],
};

// phases maps the CSS class of each phase to its label in the legend of the history chart.
export const phases = { before: "preparing", rows: "changing rows", copy: "copying", trial: "testing the clone", away: "swapping datadirs", proof: "catching up" };

const rebuildSteps = Object.keys(steps).filter(step => !["upgrade", "replay", "keep", "fence"].includes(step));

const stepsByTrigger = {
  drill: ["preflight", "quarantine", "stage", "prepare", "own", "rehearse"],
  backup: ["preflight", "quarantine", "stage", "prepare", "own", "rehearse", "keep"],
  rollback: ["preflight", "stop", "swap", "start", "settle"],
  restore: ["preflight", "quarantine", "stage", "own", "upgrade", "replay", "rehearse", "fence", "stop", "swap", "start", "verify", "settle"],
  "restore-test": ["preflight", "quarantine", "stage", "own", "upgrade", "replay", "rehearse"],
  scan: ["preflight", "repair"],
};

const optionalSteps = ["wipe", "repair", "rewind", "upgrade", "replay"];

// stepsOf returns the steps to list for a running job. An optional step is listed only while it runs.
export function stepsOf(trigger, currentStep) {
  const isListed = step => !optionalSteps.includes(step) || step === currentStep;
  return (stepsByTrigger[trigger] ?? rebuildSteps).filter(isListed);
}
