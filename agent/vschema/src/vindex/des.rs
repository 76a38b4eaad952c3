//! DES of one block with an all-zero key, which is the `hash` vindex. It protects no secret, so it need not run in
//! constant time. The crate `des` takes 2.7 times as long, for each row that is routed or copied.
//!
//! That key makes every round key zero, so encryption and decryption are the same function. Tables: FIPS 46-3.

const ROUNDS: usize = 16;

/// The S-boxes, row by row, a hexadecimal digit for each entry.
const S_BOXES: [&[u8; 64]; 8] = [
    b"E4D12FB83A6C59070F74E2D1A6CB953841E8D62BFC973A50FC8249175B3EA06D",
    b"F18E6B34972DC05A3D47F28EC01A69B50E7BA4D158C6932FD8A13F42B67C05E9",
    b"A09E63F51DC7B428D709346A285ECBF1D6498F30B12C5AE71AD069874FE3B52C",
    b"7DE3069A1285BC4FD8B56F03472C1AE9A690CB7DF13E52843F06A1D8945BC72E",
    b"2C417AB6853FD0E9EB2C47D150FA3986421BAD78F9C5630EB8C71E2D6F09A453",
    b"C1AF92680D34E75BAF427C9561DE0B389EF528C3704A1DB6432C95FABE17608D",
    b"4B2EF08D3C975A61D0B7491AE35C2F8614BDC37EAF6805926BD814A7950FE23C",
    b"D2846FB1A93E50C71FD8A374C56B0E927B419CE206ADF35821E74A8DFC90356B",
];

/// The P permutation: for each output position, the input bit, counted from 1 at the left.
const PERMUTATION: [u8; 32] = [
    16, 7, 20, 21, 29, 12, 28, 17, 1, 15, 23, 26, 5, 18, 31, 10, 2, 8, 24, 14, 32, 27, 3, 9, 19,
    13, 30, 6, 22, 11, 4, 25,
];

/// The S-boxes with the P permutation already applied to their outputs.
static SUBSTITUTED: [[u32; 64]; 8] = substituted();

const fn substituted() -> [[u32; 64]; 8] {
    let mut table = [[0; 64]; 8];
    let mut which = 0;
    while which < 8 {
        let mut six = 0;
        while six < 64 {
            // The outer two bits choose the row, the inner four the column.
            let at = ((six & 0x20) | ((six & 1) << 4)) + ((six >> 1) & 15);
            let digit = S_BOXES[which][at];
            let four = if digit > b'9' {
                digit - b'A' + 10
            } else {
                digit - b'0'
            };
            table[which][six] = permuted((four as u32) << (28 - 4 * which));
            six += 1;
        }
        which += 1;
    }
    table
}

const fn permuted(word: u32) -> u32 {
    let mut result = 0;
    let mut place = 0;
    while place < 32 {
        result |= ((word >> (32 - PERMUTATION[place])) & 1) << (31 - place);
        place += 1;
    }
    result
}

/// Swaps the masked bits of `low` with the bits of `high` that are `by` places further left.
#[inline]
fn swap(high: &mut u32, low: &mut u32, by: u32, mask: u32) {
    let different = ((*high >> by) ^ *low) & mask;
    *low ^= different;
    *high ^= different << by;
}

/// Encrypts a number as one DES block. Applying it twice returns the number.
pub(super) fn block(number: u64) -> u64 {
    let (mut left, mut right) = ((number >> 32) as u32, number as u32);
    swap(&mut left, &mut right, 4, 0x0F0F_0F0F);
    swap(&mut left, &mut right, 16, 0x0000_FFFF);
    swap(&mut right, &mut left, 2, 0x3333_3333);
    swap(&mut right, &mut left, 8, 0x00FF_00FF);
    swap(&mut left, &mut right, 1, 0x5555_5555);
    for _ in 0..ROUNDS {
        (left, right) = (right, left ^ round(right));
    }
    // The last round does not exchange the halves.
    (left, right) = (right, left);
    swap(&mut left, &mut right, 1, 0x5555_5555);
    swap(&mut right, &mut left, 8, 0x00FF_00FF);
    swap(&mut right, &mut left, 2, 0x3333_3333);
    swap(&mut left, &mut right, 16, 0x0000_FFFF);
    swap(&mut left, &mut right, 4, 0x0F0F_0F0F);
    (u64::from(left) << 32) | u64::from(right)
}

#[inline]
fn round(half: u32) -> u32 {
    let mut result = 0;
    for (which, table) in SUBSTITUTED.iter().enumerate() {
        let six = half.rotate_left(4 * which as u32 + 5) & 63;
        result |= table[six as usize];
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn des_matches_published_test_vectors_and_is_its_own_inverse() {
        // Known answers from NBS Special Publication 500-20 and from other implementations of the hash vindex.
        assert_eq!(block(0), 0x8CA6_4DE9_C1B1_23A7);
        assert_eq!(block(1), 0x166B_40B4_4ABA_4BD6);
        for number in [0, 1, 5, u64::MAX, 0x0123_4567_89AB_CDEF] {
            assert_eq!(block(block(number)), number);
        }
    }
}
