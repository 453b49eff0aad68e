package slot

import (
	"github.com/relay/relay/finding"
)

// Code is the former name of [finding.Code].
//
// Deprecated: Use finding.Code.
type Code = finding.Code

// Level is the former name of [finding.Level].
//
// Deprecated: Use finding.Level.
type Level = finding.Level

// Check is the former name of [finding.Finding].
//
// Deprecated: Use finding.Finding.
type Check = finding.Finding

// The levels moved to package finding.
//
// Deprecated: Use finding.OK, Warn, Fail and Unknown.
const (
	LevelOK      = finding.OK
	LevelWarn    = finding.Warn
	LevelFail    = finding.Fail
	LevelUnknown = finding.Unknown
)

// The codes moved to package finding.
//
// Deprecated: Use the constants there.
const (
	CodeVersion                   = finding.PostgresVersion
	CodeEncoding                  = finding.Encoding
	CodeSlotsExhausted            = finding.SlotsExhausted
	CodeSendersExhausted          = finding.SendersExhausted
	CodeRoleReplication           = finding.RoleReplication
	CodeRoleSuperuser             = finding.RoleSuperuser
	CodeRoleCannotPublish         = finding.RoleCannotPublish
	CodeTableNotReadable          = finding.TableNotReadable
	CodePooled                    = finding.Pooled
	CodeReplicationRefused        = finding.ReplicationRefused
	CodeReplicationElsewhere      = finding.ReplicationElsewhere
	CodeWALKeepUnlimited          = finding.WALKeepUnlimited
	CodeIdleSlotTimeout           = finding.IdleSlotTimeout
	CodeStandbySlotsUnset         = finding.StandbySlotsUnset
	CodeStandbySlotsBlocking      = finding.StandbySlotsBlocking
	CodeIDNotUUID                 = finding.IDNotUUID
	CodeIDNotUnique               = finding.IDNotUnique
	CodeColumnNullable            = finding.ColumnNullable
	CodeColumnType                = finding.ColumnType
	CodeInRecovery                = finding.InRecovery
	CodeWALLevel                  = finding.WALLevel
	CodeSlotMissing               = finding.SlotMissing
	CodeSlotPhysical              = finding.SlotPhysical
	CodeSlotWrongPlugin           = finding.SlotWrongPlugin
	CodeSlotWrongDatabase         = finding.SlotWrongDatabase
	CodeSlotTwoPhase              = finding.SlotTwoPhase
	CodeSlotTemporary             = finding.SlotTemporary
	CodeSlotLost                  = finding.SlotLost
	CodeSlotFailover              = finding.SlotFailover
	CodeSlotUnfinished            = finding.SlotUnfinished
	CodeSlotUnreserved            = finding.SlotUnreserved
	CodePublicationMissing        = finding.PublicationMissing
	CodePublicationMaybeYounger   = finding.PublicationMaybeYounger
	CodePublicationWithoutInsert  = finding.PublicationWithoutInsert
	CodePublicationMoreOperations = finding.PublicationMoreOperations
	CodePublicationWider          = finding.PublicationWider
	CodeTableNotPublished         = finding.TableNotPublished
	CodePartitionWithoutRoot      = finding.PartitionWithoutRoot
	CodePartitionUnderParent      = finding.PartitionUnderParent
	CodeRowFilter                 = finding.RowFilter
	CodeColumnNotPublished        = finding.ColumnNotPublished
	CodeTableMissing              = finding.TableMissing
	CodeTableUnfit                = finding.TableUnfit
	CodeColumnMissing             = finding.ColumnMissing
	CodeColumnGenerated           = finding.ColumnGenerated
)

// Classify reports whether retrying after an error is pointless, and what helps.
//
// Deprecated: Use [Permanent] and [Explain].
func Classify(err error) (permanent bool, advice string) {
	if err == nil {
		return false, ""
	}
	return Permanent(err), Explain(err).Fix
}

// Reason returns the cause of an error in one line.
//
// Deprecated: Use [Explain].
func Reason(err error) string { return reason(err) }
