%% In a link, each site federates its exchanges in / from the other. For each exchange the peer
%% declares a queue here, the outbox, which holds messages until the peer confirms them.
%%
%% Invariant: an outbox that holds messages is deleted only when its link has ended.
-module(backlot_link).
-export([take/1, status/1, outboxes/0, owns/1, without/1]).
-include("backlot_link.hrl").
-define(BY, ?INTERNAL_USER).
-define(PARAMETERS, rabbit_runtime_parameters).
%% The IDs of the current link and of ended links. They are stored as runtime parameters, under keys
%% that clients and definition imports cannot list, set or clear.
-define(ID, {?MODULE, id}).
-define(ENDED, {?MODULE, ended}).
-define(TOP, 1000000000).

%% `link-apply`: whether anything has changed.
take(#{<<"link">> := Link = #{<<"role">> := <<"Unlinked">>}}) ->
    locked(fun() ->
        check_current(Link),
        IsChanged = backlot_listener:keep(closed) or tear_down(),
        backlot_federation:want(false),
        IsChanged
    end);
take(Request = #{<<"link">> := Link = #{<<"id">> := Id}}) ->
    locked(fun() ->
        check_current(Link),
        [erpc:call(Node, backlot_federation, start, []) || Node <- rabbit_nodes:all_running()],
        is_made(Link) orelse begin tear_down(), note(?ID, Id) end,
        define(Request) or listener(Link)
    end);
take(_) -> false.

%% `link-status`. It also reconciles: a paused broker loses its listener, limits depend on the
%% outboxes, and clients can delete link objects. One member reports for the cluster.
status(Request = #{<<"link">> := Link = #{<<"role">> := <<"Writer">>}}) ->
    is_made(Link) andalso listener(Link),
    case node() =:= lists:min(rabbit_nodes:all_running()) andalso
         locked(fun() -> {is_made(Link), is_made(Link) andalso define(Request)} end) of
        false -> #{};
        {true, _} -> backlot_flow:read(pattern(Link), serves(Link));
        {false, _} -> #{flow => 'Stalled', message => <<"another member removed the link">>}
    end;
status(_) -> #{}.

locked(Work) ->
    case global:trans({?MODULE, self()}, Work, rabbit_nodes:all_running(), 4) of
        aborted -> throw(backlot:fail(12, 'Busy', "another link operation is in progress"));
        Result -> Result
    end.
%% A member with an outdated view must not tear down a newer link.
check_current(#{<<"id">> := Id}) ->
    lists:member(Id, noted(?ENDED)) andalso not lists:member(noted(?ID), [[], Id]) andalso
        backlot:later("this member's link configuration is older than that of the other members").
noted(Key) -> case mnesia:dirty_read(?PARAMETERS, Key) of [{_, _, It}] -> It; [] -> [] end.
note(Key, Value) ->
    Row = #runtime_parameters{key = Key, value = Value},
    rabbit_misc:execute_mnesia_transaction(fun() -> mnesia:write(?PARAMETERS, Row, write) end).
is_made(#{<<"id">> := Id}) -> noted(?ID) =:= Id.
serves(Link) -> maps:get(<<"serves">>, Link, false).
listener(Link) ->
    backlot_listener:keep(case serves(Link) of true -> pattern(Link); false -> closed end).

pattern(Link) ->
    Names = case maps:get(<<"include">>, Link, []) of [] -> [<<"*">>]; Some -> Some end,
    Each = [lists:join(".*", lists:map(fun literal/1, string:split(It, "*", all))) || It <- Names],
    iolist_to_binary(["^(?!$|amq\\.default$|amq\\.rabbitmq\\.|federation: )(",
                      lists:join("|", [?NAME | Each]), ")$"]).
literal(Text) -> re:replace(Text, "\\W", "\\\\&", [global]).

define(Request = #{<<"link">> := Link}) ->
    Federated = #{?UPSTREAM => ?LINK},
    Beat = #binding{source = ?EXCHANGE(?LINK), key = <<>>, destination = ?QUEUE(?LINK)},
    Changes = [
        parameter(?UPSTREAM, ?LINK, #{
            <<"uri">> =>
                <<"amqp://127.2.0.1:7446?heartbeat=10&auth_mechanism=backlot_listener:login">>,
            <<"max-hops">> => 1, <<"ack-mode">> => <<"on-confirm">>, <<"prefetch-count">> => 256,
            % Otherwise a stopping member deletes its outboxes on the peer.
            <<"resource-cleanup-mode">> => <<"never">>}),
        % Lower priority than any user policy. backlot_flow reports exchanges where one overrides
        % it.
        policy("", exchanges, pattern(Link), -?TOP, Federated),
        policy(".beat", exchanges, "^" ?NAME "$", ?TOP, Federated),
        policy(".beats", queues, "^(" ?NAME "$|federation: " ?NAME " -> )", ?TOP + 1,
               #{<<"max-length">> => 1, <<"message-ttl">> => 20000}),
        policy(".lost", queues, "^" ?NAME "\\.lost$", ?TOP, #{<<"max-length">> => 1}),
        queue(?LINK), queue(?LOST)],
    lists:member(Beat, rabbit_binding:list_for_source(?EXCHANGE(?LINK))) orelse begin
        rabbit_exchange:declare(?EXCHANGE(?LINK), fanout, true, false, false, [], ?BY),
        ok = rabbit_binding:add(Beat, ?BY)
    end,
    bound(outboxes(), Request) or lists:member(true, Changes).

%% Divides the capacity among outboxes that have bindings. Dropped messages dead-letter to ?LOST.
bound([], _) -> false;
bound(Outboxes, #{scratch := Scratch}) ->
    {ok, [{Memory, Volume}]} = file:consult(Scratch ++ "/room"),
    Sources = fun(To) -> [It#binding.source || It <- rabbit_binding:list_for_destination(To)] end,
    Used = max(1, length([Q || {Exchange, _, Q} <- Outboxes, Exchange =/= ?LINK,
                               lists:flatmap(Sources, Sources(amqqueue:get_name(Q))) =/= []])),
    Peers = lists:join("|", lists:usort([literal(Peer) || {_, Peer, _} <- Outboxes])),
    % One dead letter is enough. That queue's Raft log would retain thousands.
    Trace = case backlot_flow:holds(?LOST) of
        true -> #{};
        false -> #{<<"dead-letter-exchange">> => <<>>, <<"dead-letter-routing-key">> => ?LOST}
    end,
    policy(".outboxes", queues, ["^federation: .* -> (", Peers, ")$"], ?TOP, Trace#{
        <<"max-length">> => min(Memory div 2048, Volume div 8192) div Used,
        <<"max-length-bytes">> => Volume div 8 div Used, <<"overflow">> => <<"drop-head">>}).

policy(Suffix, Kind, Pattern, Priority, Definition) ->
    parameter(<<"policy">>, list_to_binary([?NAME, Suffix]), #{
        <<"apply-to">> => atom_to_binary(Kind), <<"pattern">> => iolist_to_binary(Pattern),
        <<"priority">> => Priority, <<"definition">> => maps:to_list(Definition)}).
parameter(Kind, Name, Fields) ->
    Value = maps:to_list(Fields),
    ?PARAMETERS:value(?HOST, Kind, Name) =/= Value andalso
        begin ok = ?PARAMETERS:set_any(?HOST, Kind, Name, Value, ?BY), true end.
queue(Name) ->
    rabbit_amqqueue:lookup(?QUEUE(Name)) =:= {error, not_found} andalso begin
        Arguments = [{<<"x-queue-type">>, longstr, <<"quorum">>}],
        {new, _} = rabbit_amqqueue:declare(?QUEUE(Name), true, false, Arguments, none, ?BY),
        true
    end.

%% Each member runs this after closing its listener, so the last one sees all the peer's objects.
tear_down() ->
    Id = noted(?ID),
    Id =:= [] orelse begin note(?ENDED, lists:sublist([Id | noted(?ENDED)], 10)), note(?ID, []) end,
    Parameters = [ok = case without(Row) of
                      [] -> ?PARAMETERS:clear_any(?HOST, Kind, Name, ?BY);
                      [{_, _, Rest}] -> ?PARAMETERS:set_any(?HOST, Kind, Name, Rest, ?BY)
                  end || Row = {_, {?HOST, Kind, Name}, _} <- lists:sort(ets:tab2list(?PARAMETERS)),
                         without(Row) =/= [Row]],
    Exchanges = [rabbit_exchange:delete(X#exchange.name, false, ?BY)
                 || X <- rabbit_exchange:list(?HOST), owns(X)],
    Queues = [{ok, _} = rabbit_amqqueue:delete(Q, false, false, ?BY)
              || Q <- rabbit_amqqueue:list(?HOST), owns(Q)],
    Parameters ++ Exchanges ++ Queues =/= [].

%% Returns {Exchange, Peer, Queue} for each outbox.
outboxes() ->
    [{Exchange, Peer, Q} || Q <- rabbit_amqqueue:list(?HOST), owns(Q),
                            ?QUEUE(<<"federation: ", Rest/binary>>) <- [amqqueue:get_name(Q)],
                            [Exchange, Peer] <- [string:split(Rest, " -> ", trailing)]].

%% Whether an exchange or queue exists only for the link.
owns(#exchange{name = Name, options = Options}) -> owns(Name, Options);
owns(Q) -> owns(amqqueue:get_name(Q), amqqueue:get_options(Q)).
owns(#resource{name = <<"federation: ", _/binary>>}, #{user := ?LINK}) -> true;
owns(#resource{virtual_host = Host, name = Name}, _) ->
    Host =:= ?HOST andalso lists:member(Name, [?LINK, ?LOST]).

%% Strips the link from a runtime parameter row. User policies may refer to its upstream.
without({_, Key, _}) when Key =:= ?ID; Key =:= ?ENDED -> [];
without({_, {?HOST, _, <<?NAME, _/binary>>}, _}) -> [];
without(Row = {Tag, Key = {?HOST, <<"policy">>, _}, Value}) ->
    Fields = maps:remove(<<"backlot-id">>, rabbit_data_coercion:to_map(Value)),
    Definition = rabbit_data_coercion:to_proplist(maps:get(<<"definition">>, Fields)),
    case Definition -- [{?UPSTREAM, ?LINK}] of
        Definition -> [Row];
        [] -> [];
        Rest -> [{Tag, Key, maps:to_list(Fields#{<<"definition">> := Rest})}]
    end;
without(Row) -> [Row].
