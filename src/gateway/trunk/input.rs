//! The frames that arrive on a trunk, and the lending of their payloads to the links' readers.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use super::frame::{Header, Kind};
use super::{End, LINKS_MAX, Link, LinkId, OUTPUT_MAX, Side, Trunk, Violation, WINDOW};

/// The owner of a link, which can handle bytes as they arrive. That saves a copy and a wake-up.
pub trait Reader {
    /// Handles the link's next bytes, and may use the trunk for that. Returns false to leave them
    /// for [`Trunk::read`].
    fn take(&self, trunk: &RefCell<Trunk>, id: LinkId, bytes: &[u8]) -> bool;
}

type Loan = Option<Rc<dyn Reader>>;

impl Link {
    /// Adds unread bytes, and returns the growth of their capacity.
    fn keep(&mut self, bytes: &[u8]) -> usize {
        let before = self.unread.capacity();
        self.unread.extend_from_slice(bytes);
        self.unread.capacity() - before
    }
}

impl Trunk {
    /// Takes bytes from the socket. While `may_lend` allows it, each link's [`Reader`] gets its
    /// bytes at once.
    ///
    /// # Errors
    /// If the peer has broken the protocol. The driver must then call [`Trunk::lose`].
    #[inline]
    pub fn deliver(
        trunk: &RefCell<Trunk>,
        bytes: &[u8],
        mut may_lend: impl FnMut() -> bool,
    ) -> Result<(), Violation> {
        trunk.borrow_mut().end_silence();
        let mut decoder = std::mem::take(&mut trunk.borrow_mut().decoder);
        decoder.feed(bytes, |header, payload| {
            let Some(reader) = trunk.borrow_mut().on_frame(header, payload)? else { return Ok(()) };
            let is_taken = may_lend() && reader.take(trunk, header.link, payload);
            trunk.borrow_mut().end_loan(header.link, if is_taken { &[] } else { payload });
            Ok(())
        })?;
        let mut trunk = trunk.borrow_mut();
        trunk.decoder = decoder;
        match trunk.output.bytes.len() > OUTPUT_MAX {
            true => Err(Violation("the peer does not read")),
            false => Ok(()),
        }
    }

    /// [`Trunk::deliver`] for a trunk that is not shared.
    #[cfg(any(test, fuzzing))]
    pub fn receive(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let trunk = RefCell::new(std::mem::replace(self, Trunk::new(self.side)));
        let result = Trunk::deliver(&trunk, bytes, || true);
        *self = trunk.into_inner();
        result
    }

    /// Returns the reader to which the payload is lent, until [`Trunk::end_loan`].
    #[inline]
    fn on_frame(&mut self, header: Header, payload: &[u8]) -> Result<Loan, Violation> {
        match (header.kind, self.side) {
            // A reader can give up the trunk between two frames.
            _ if self.is_lost => {}
            (Kind::Open, Side::Node) => self.on_open(header.link, payload)?,
            (Kind::Ping, Side::Node) => {
                self.follow_window(header.link);
                self.send_heartbeat();
            }
            (Kind::Pong, Side::Gateway) => {
                self.follow_window(header.link);
                self.is_probing = false;
            }
            (Kind::Data | Kind::Credit | Kind::Close, _)
            | (Kind::Abandon, Side::Node)
            | (Kind::Refuse, Side::Gateway) => return self.on_link_frame(header, payload),
            _ => return Err(Violation("frame from the wrong side")),
        }
        Ok(None)
    }

    fn on_open(&mut self, id: LinkId, login: &[u8]) -> Result<(), Violation> {
        if id <= self.last_id {
            return Err(Violation("link ID is reused"));
        }
        self.last_id = id;
        if self.links.len() >= LINKS_MAX {
            self.output.frame(Kind::Refuse, id, &[]);
        } else {
            self.links.insert(id, Link::new());
            self.opened.push((id, login.to_vec()));
        }
        Ok(())
    }

    #[inline]
    fn on_link_frame(&mut self, header: Header, payload: &[u8]) -> Result<Loan, Violation> {
        if !(1..=self.last_id).contains(&header.link) {
            return Err(Violation("link was never opened"));
        }
        self.is_retired |= header.kind == Kind::Refuse && payload.is_empty();
        // The peer may have sent the frame before it learned that this end has closed the link.
        let Some(link) = self.links.get_mut(&header.link) else { return Ok(None) };
        match header.kind {
            _ if link.end.is_some() => return Err(Violation("frame after the end of its link")),
            Kind::Data if header.len <= WINDOW - link.uncredited => {
                link.uncredited += header.len;
                link.has_received = true;
                let is_next = link.unread.is_empty() && !payload.is_empty();
                match link.reader.as_ref().filter(|_| is_next).and_then(Weak::upgrade) {
                    Some(reader) => return Ok(Some(reader)),
                    None => self.unread_capacity += link.keep(payload),
                }
            }
            Kind::Credit if header.len <= WINDOW - link.credit => link.credit += header.len,
            Kind::Close => link.end = Some(End::Closed),
            Kind::Refuse if !link.has_received => link.end = Some(End::Refused(payload.into())),
            Kind::Refuse => return Err(Violation("link is refused after its data")),
            Kind::Abandon => link.is_abandoned = true,
            _ => return Err(Violation("window is exceeded")),
        }
        link.waker.wake_by_ref();
        Ok(None)
    }

    /// Keeps the bytes that a link's reader has `left`. The reader may have closed the link.
    #[inline]
    fn end_loan(&mut self, id: LinkId, left: &[u8]) {
        let Some(link) = self.links.get_mut(&id) else { return };
        if left.is_empty() {
            return link.return_credit(id, self.window, &mut self.output);
        }
        self.unread_capacity += link.keep(left);
        link.waker.wake_by_ref();
    }
}
