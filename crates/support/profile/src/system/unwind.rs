//! Unwinds a copy of a stack with the call frame information of the loaded modules.
//!
//! Source: DWARF 5, section 6.4; Linux Standard Base 5.0, section 10.6.
use std::collections::BTreeMap;

use gimli::{
    BaseAddresses, CfaRule, EhFrame, EhFrameHdr, NativeEndian, Register, RegisterRule,
    UnwindContext, UnwindSection as _,
};

use super::modules::loaded_modules;
use crate::module::{Module, UnwindTables};

/// Largest number of frames of a stack.
const FRAMES_MAX: usize = 128;
/// Largest number of addresses whose rules are cached.
const CACHED_RULES_MAX: usize = 65_536;

const IS_ARM: bool = cfg!(target_arch = "aarch64");
const STACK_POINTER: Register = if IS_ARM {
    gimli::AArch64::SP
} else {
    gimli::X86_64::RSP
};
const FRAME_POINTER: Register = if IS_ARM {
    gimli::AArch64::X29
} else {
    gimli::X86_64::RBP
};
const RETURN_ADDRESS: Register = if IS_ARM {
    gimli::AArch64::X30
} else {
    gimli::X86_64::RA
};
/// Bits of a return address. AArch64 may keep a signature in the others.
const ADDRESS_MASK: u64 = if IS_ARM { (1 << 48) - 1 } else { u64::MAX };

/// Registers of an interrupted thread.
#[derive(Clone, Copy)]
pub(crate) struct Registers {
    pub(crate) pc: u64,
    pub(crate) sp: u64,
    pub(crate) fp: u64,
    /// Link register; 0 on a processor that has none.
    pub(crate) lr: u64,
}

/// Copy of the innermost part of a stack.
pub(crate) struct StackCopy<'a> {
    /// Address of the first byte.
    pub(crate) start: u64,
    pub(crate) bytes: &'a [u8],
}

impl StackCopy<'_> {
    /// Reads 8 bytes at an address of the original stack; `None` if they are outside the copy.
    #[expect(
        clippy::host_endian_bytes,
        reason = "the bytes are this process' memory"
    )]
    fn word(&self, address: u64) -> Option<u64> {
        let at = usize::try_from(address.checked_sub(self.start)?).ok()?;
        Some(u64::from_ne_bytes(*self.bytes.get(at..)?.first_chunk()?))
    }
}

/// Way from a frame to that of its caller. Offsets of saved registers are from the caller's stack pointer; `None` if
/// the register still has its value.
#[derive(Clone, Copy)]
struct Rule {
    /// True if the caller's stack pointer is relative to the frame pointer, and not to the stack pointer.
    uses_fp: bool,
    sp_offset: i64,
    fp_offset: Option<i64>,
    return_offset: Option<i64>,
}

/// Unwinder for the modules that were loaded when it was created.
pub(crate) struct Unwinder {
    modules: Vec<Module>,
    context: UnwindContext<usize>,
    rules: BTreeMap<u64, Option<Rule>>,
}

impl Unwinder {
    pub(crate) fn new() -> Self {
        Self {
            modules: loaded_modules(true),
            context: UnwindContext::new(),
            rules: BTreeMap::new(),
        }
    }

    /// Returns the address of the interrupted instruction and those of the calls that led to it. Stops at the end of the
    /// copy, and at code without a rule.
    pub(crate) fn unwind(&mut self, mut registers: Registers, stack: &StackCopy<'_>) -> Vec<u64> {
        let mut addresses = vec![registers.pc];
        while addresses.len() < FRAMES_MAX
            && let Some(caller) = self.caller(registers, stack)
        {
            addresses.push(caller.pc);
            registers = caller;
        }
        addresses
    }

    /// Unwinds one frame, and returns the registers of its caller; `None` if that is not possible.
    fn caller(&mut self, frame: Registers, stack: &StackCopy<'_>) -> Option<Registers> {
        let rule = self.rule(frame.pc)?;
        let base = if rule.uses_fp { frame.fp } else { frame.sp };
        let sp = base.checked_add_signed(rule.sp_offset)?;
        let restore = |offset: Option<i64>, current: u64| match offset {
            Some(offset) => stack.word(sp.checked_add_signed(offset)?),
            None => Some(current),
        };
        let return_address = restore(rule.return_offset, frame.lr)? & ADDRESS_MASK;
        // The stack grows downwards, so a caller's frame is never below this one.
        if sp < frame.sp {
            return None;
        }
        Some(Registers {
            // A return address is after its call, and may belong to the next line or function.
            pc: return_address.checked_sub(1)?,
            sp,
            fp: restore(rule.fp_offset, frame.fp).unwrap_or(0),
            lr: 0,
        })
    }

    /// Returns the unwind rule for the instruction at an address, from the cache or from its module's tables.
    fn rule(&mut self, address: u64) -> Option<Rule> {
        if self.rules.len() >= CACHED_RULES_MAX {
            self.rules.clear();
        }
        *self.rules.entry(address).or_insert_with(|| {
            let module = self
                .modules
                .iter()
                .find(|module| module.code.contains(&address))?;
            read_rule(&mut self.context, module.unwind_tables.as_ref()?, address)
        })
    }
}

/// Returns the unwind rule for the instruction at `address` from a module's `.eh_frame`; `None` if there is none, or if
/// it needs a DWARF expression or registers that a sample does not have.
fn read_rule(
    context: &mut UnwindContext<usize>,
    tables: &UnwindTables,
    address: u64,
) -> Option<Rule> {
    let bytes_from = |address: u64| {
        let at = usize::try_from(address.checked_sub(tables.start)?).ok()?;
        tables.bytes.get(at..)
    };
    let bases = BaseAddresses::default().set_eh_frame_hdr(tables.header);
    let header = EhFrameHdr::new(bytes_from(tables.header)?, NativeEndian);
    let header = header.parse(&bases, 8).ok()?;
    let frames_start = header.eh_frame_ptr().direct().ok()?;
    let bases = bases.set_eh_frame(frames_start);
    let mut frames = EhFrame::new(bytes_from(frames_start)?, NativeEndian);
    if IS_ARM {
        frames.set_vendor(gimli::Vendor::AArch64);
    }
    let row = header
        .table()?
        .unwind_info_for_address(&frames, &bases, context, address, EhFrame::cie_from_offset)
        .ok()?;
    // The CFA (canonical frame address) is the caller's stack pointer.
    let &CfaRule::RegisterAndOffset { register, offset } = row.cfa() else {
        return None;
    };
    if register != STACK_POINTER && register != FRAME_POINTER {
        return None;
    }
    let fp_offset = match row.register(FRAME_POINTER) {
        Some(RegisterRule::Offset(offset)) => Some(offset),
        _ => None,
    };
    let return_offset = match row.register(RETURN_ADDRESS) {
        Some(RegisterRule::Offset(offset)) => Some(offset),
        // The return address is still in the link register.
        None | Some(RegisterRule::SameValue) => None,
        Some(_) => return None,
    };
    Some(Rule {
        uses_fp: register == FRAME_POINTER,
        sp_offset: offset,
        fp_offset,
        return_offset,
    })
}

#[cfg(test)]
mod tests {
    use quorate_random::SplitMix64;

    use super::*;

    #[test]
    fn random_registers_and_stacks_give_bounded_results() {
        let mut unwinder = Unwinder::new();
        let code = unwinder.modules[0].code.clone();
        let mut random = SplitMix64::new(1);
        let mut deepest = 0;
        for _ in 0..2_000 {
            let mut word = || match random.below(4) {
                0 => random.next_u64(),
                1 => u64::MAX - random.below(64),
                _ => code.start + random.below(code.end - code.start),
            };
            let pc = word();
            let sp = word();
            let fp = word();
            let lr = word();
            let bytes: Vec<u8> = (0..128).flat_map(|_| word().to_le_bytes()).collect();
            let stack = StackCopy {
                start: sp,
                bytes: &bytes,
            };
            let addresses = unwinder.unwind(Registers { pc, sp, fp, lr }, &stack);
            assert_eq!(addresses[0], pc);
            deepest = deepest.max(addresses.len());
        }
        assert!((2..=FRAMES_MAX).contains(&deepest), "{deepest}");
    }
}
