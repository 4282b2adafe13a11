//! The formats of messages, as static tables. The code generator writes the tables, and the guard, which
//! checks bodies before they are decoded, compares bodies with them.
//!
//! The fields of persisted records also have a label `L`, their name and meaning in JSON.

/// The format of a request or response: its versions and its outermost structure.
#[derive(Debug)]
pub(crate) struct MessageShape<L: 'static = ()> {
    /// The lowest version.
    pub(crate) min: i16,
    /// The highest version.
    pub(crate) max: i16,
    /// The first flexible version, or [`i16::MAX`].
    pub(crate) flexible: i16,
    /// The fields of the message.
    pub(crate) root: &'static Shape<L>,
}

/// The fields of a structure in wire order, including tagged fields.
#[derive(Debug)]
pub(crate) struct Shape<L: 'static = ()>(pub(crate) &'static [Field<L>]);

impl Shape {
    /// A structure without fields.
    pub(crate) const EMPTY: Self = Self(&[]);
}

impl<L: Copy> Shape<L> {
    /// Returns the smallest number of bytes that a value takes in `version`. An array needs at least this
    /// many per element.
    pub(crate) fn min_size(&self, version: i16, flexible: bool) -> usize {
        let fields: usize =
            self.0.iter().filter(|f| f.inline(version)).map(|f| f.min_size(version, flexible)).sum();
        fields + usize::from(flexible)
    }
}

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FieldType<L: 'static = ()> {
    /// A value with a fixed number of bytes.
    Fixed(u8),
    /// A UTF-8 string after its length. The length has 2 bytes, or is a varint in flexible versions.
    String,
    /// Bytes or records after their length. The length has 4 bytes, or is a varint in flexible versions.
    Bytes,
    /// A structure. If it is nullable, a presence byte comes first.
    Struct(&'static Shape<L>),
    /// An array: a count, then the elements. The count has 4 bytes, or is a varint in flexible versions.
    Array(&'static Self),
}

impl<L: Copy> FieldType<L> {
    /// Returns the smallest number of bytes that a non-null value takes.
    pub(crate) fn min_size(self, version: i16, flexible: bool) -> usize {
        match self {
            Self::Fixed(size) => usize::from(size),
            Self::String | Self::Bytes | Self::Array(_) if flexible => 1,
            Self::String => 2,
            Self::Bytes | Self::Array(_) => 4,
            Self::Struct(shape) => shape.min_size(version, flexible),
        }
    }
}

/// A field and the versions that have it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field<L: 'static = ()> {
    pub(crate) kind: FieldType<L>,
    /// The first and last version with the field.
    versions: (i16, i16),
    /// The first and last version in which the field may be null. The range is empty if there is none.
    nullable: (i16, i16),
    /// The first version in which the field is in the tag section, or [`i16::MAX`].
    tagged_from: i16,
    /// The field's tag in that section.
    pub(crate) tag: u16,
    pub(crate) label: L,
}

impl Field {
    /// Returns a field for the versions `from..=to` that is never null and has no tag.
    pub(crate) const fn new(kind: FieldType, from: i16, to: i16) -> Self {
        Self::labelled((), kind, from, to)
    }
}

impl<L: Copy> Field<L> {
    /// Same as [`Field::new`], with a label.
    pub(crate) const fn labelled(label: L, kind: FieldType<L>, from: i16, to: i16) -> Self {
        Self { kind, versions: (from, to), nullable: (1, 0), tagged_from: i16::MAX, tag: 0, label }
    }

    /// Makes the field nullable in the versions `from..=to`.
    pub(crate) const fn nullable(self, from: i16, to: i16) -> Self {
        Self { nullable: (from, to), ..self }
    }

    /// Makes the field a tagged field with `tag`, starting with version `from`.
    pub(crate) const fn tagged(self, tag: u16, from: i16) -> Self {
        Self { tagged_from: from, tag, ..self }
    }

    /// True if `version` has the field among the other fields, not in the tag section.
    pub(crate) const fn inline(&self, version: i16) -> bool {
        self.versions.0 <= version && version <= self.versions.1 && version < self.tagged_from
    }

    /// True if the field has a tag in any version.
    pub(crate) const fn has_tag(&self) -> bool {
        self.tagged_from != i16::MAX
    }

    /// True if the field is in the tag section of this version.
    pub(crate) const fn is_tagged(&self, version: i16) -> bool {
        self.versions.0 <= version && version <= self.versions.1 && self.tagged_from <= version
    }

    /// True if the field may be null in this version.
    pub(crate) const fn may_be_null(&self, version: i16) -> bool {
        self.nullable.0 <= version && version <= self.nullable.1
    }

    fn min_size(&self, version: i16, flexible: bool) -> usize {
        // A null structure is only a presence byte. For all other types, null takes as many bytes as an empty
        // value.
        match self.kind {
            FieldType::Struct(_) if self.may_be_null(version) => 1,
            kind => kind.min_size(version, flexible),
        }
    }
}
