//! Two versions of a crate, which test the comparison. Its name says whether an item must be reported.

#[cfg(old)]
pub fn broken_removal() {}

pub fn broken_parameter(#[cfg(old)] _: u8, #[cfg(new)] _: u16) {}

pub fn renamed_parameter(#[cfg(old)] a: u8, #[cfg(new)] b: u8) {}

pub enum BrokenVariants {
    A,
    #[cfg(new)]
    B,
}

pub enum BrokenPayload {
    A(u8, #[cfg(new)] u8),
}

#[non_exhaustive]
pub enum Growing {
    A,
    #[cfg(new)]
    B,
}

pub struct BrokenLiteral {
    pub a: u8,
    #[cfg(new)]
    b: u8,
}

#[cfg_attr(new, non_exhaustive)]
pub struct BrokenAttribute;

pub struct Opaque {
    a: u8,
    #[cfg(new)]
    pub b: u8,
}

#[cfg_attr(old, derive(Clone))]
pub struct BrokenDerive;

pub struct BrokenSend(u8, #[cfg(new)] std::rc::Rc<u8>);

pub trait BrokenTrait {
    #[cfg(new)]
    fn required();
}

#[cfg(old)]
pub struct Generalized(pub u8);
#[cfg(new)]
pub struct Generalized<T = u8>(pub T);

pub use private::BrokenMethod;

mod private {
    pub struct BrokenMethod;

    impl BrokenMethod {
        #[cfg(old)]
        pub fn gone() {}
    }
}
