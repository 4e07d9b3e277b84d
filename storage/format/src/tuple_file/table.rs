//! Access to arrays in the innermost loops. The index wraps around, so there is no bounds check.

#[inline]
pub(super) fn get<T: Copy + Default, const N: usize>(table: &[T; N], index: usize) -> T {
    table.get(wrap::<N>(index)).copied().unwrap_or_default()
}

#[inline]
pub(super) fn set<T, const N: usize>(table: &mut [T; N], index: usize, value: T) {
    if let Some(to) = table.get_mut(wrap::<N>(index)) {
        *to = value;
    }
}

#[inline]
const fn wrap<const N: usize>(index: usize) -> usize {
    const { assert!(N.is_power_of_two()) };
    index & N.wrapping_sub(1)
}
