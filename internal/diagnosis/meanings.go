package diagnosis

import "github.com/relay/relay/finding"

// meaning is how the findings of one code are treated. The zero value is the default: a finding keeps the level that
// its check has given it, and if that is a failure, it is a cause that stops delivery, and the headline says that a
// check fails. Once logged, it is never shown as resolved.
type meaning struct {
	health, prerequisites finding.Level // its level for that [Audience]
	stage                 stage
	keepsSlot             bool // it stops delivery, but a relay would hold the slot beside it
	headline              headline
	resolution            Resolution
}

// meanings has a row for each code that deviates from the default.
var meanings = map[finding.Code]meaning{ //nolint:gochecknoglobals // constant
	// A relay delivers beside these, but events are at stake.
	finding.SlotUnreserved:  {health: finding.Fail, stage: apart, headline: slotInDanger, resolution: ByInspection},
	finding.SlotDanger:      {stage: apart, headline: slotInDanger, resolution: BySafeSlot},
	finding.SlotGap:         {health: finding.Fail, stage: apart, headline: eventsMissing, resolution: ByClosedGap},
	finding.EventsMayBeLost: {health: finding.Fail, stage: apart, headline: eventsMissing, resolution: ByInspection},
	finding.SecondPrimary:   {headline: twoPrimaries, resolution: ByInspection},
	finding.TableWaits:      {stage: apart, resolution: ByInspection},

	// The application's inserts fail, and a leader is what can add the partition.
	finding.PartitionsEnd: {stage: apart},

	// Events of the past keep no relay from running.
	finding.EventsMissing:    {prerequisites: finding.Warn, stage: apart, headline: eventsMissing, resolution: ByNoneMissing},
	finding.EventsUnknown:    {headline: eventsUnverified, resolution: ByNoneUnknown},
	finding.EventsRolledBack: {headline: eventsRolledBack},
	finding.AuditStale:       {resolution: ByFreshAudit},
	finding.StreamRegressed:  {resolution: ByCleanSweep},
	finding.StreamRemade:     {resolution: ByCleanSweep},

	// The catalog shows these for as long as they last.
	finding.SlotCatalogOld:            {resolution: ByInspection},
	finding.SlotUnmarked:              {resolution: ByInspection},
	finding.EventsParked:              {resolution: ByInspection},
	finding.TableMissing:              {resolution: ByInspection},
	finding.TableNotPublished:         {resolution: ByInspection},
	finding.PublicationMoreOperations: {resolution: ByInspection},

	// This judges the flags of status. The leader may have all tables.
	finding.TableUnlisted: {health: finding.Warn},

	// A leader waits for these to end.
	finding.StandbySlotsBlocking: {keepsSlot: true, resolution: ByProgress},
	finding.StreamFull:           {keepsSlot: true},

	// These follow from another fault.
	finding.LeaderNotReady:  {stage: waiting},
	finding.StandbyNotReady: {stage: waiting, resolution: ByRecovery},
	finding.NoLeader:        {stage: halted},
	finding.NoProgress:      {stage: halted, resolution: ByProgress},

	// The stream's settings, and its consumers.
	finding.StreamChanged:       {resolution: ByAcceptedStream},
	finding.StreamReplicaBehind: {headline: replicaSilent},
	finding.ConsumerStuck:       {headline: consumersStalled, resolution: ByMovingConsumers},
	finding.ConsumerLate:        {headline: consumersLate},

	// A relay that logs one of these retries until the fault is over.
	finding.PostgresUnreachable: {resolution: ByRecovery},
	finding.RepairFailed:        {prerequisites: finding.Warn, resolution: ByRecovery},
	finding.SessionEnded:        {resolution: ByRecovery},
	finding.NATSUnreachable:     {resolution: ByRecovery},
	finding.NATSPermission:      {resolution: ByRecovery},
	finding.JetStreamOff:        {resolution: ByRecovery},
	finding.StreamMissing:       {resolution: ByRecovery},
	finding.StreamNoLeader:      {resolution: ByRecovery},
	finding.StreamUnknown:       {resolution: ByRecovery},
	finding.Refused:             {resolution: ByRecovery},
	finding.NoResponders:        {resolution: ByRecovery},
	finding.Sequence:            {resolution: ByRecovery},
	finding.OtherStream:         {resolution: ByRecovery},
	finding.Answer:              {resolution: ByRecovery},
	finding.Timeout:             {resolution: ByRecovery},
	finding.Connection:          {resolution: ByRecovery},
	finding.Permission:          {resolution: ByRecovery},
	finding.Gap:                 {resolution: ByRecovery},
}
